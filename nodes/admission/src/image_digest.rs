//! Adds the digest to the tag of a job's image, so that all nodes and attempts of the run have the same image.

use crate::admission::{Admission, waiting};
use crate::error::{AdmissionError, UnusableImage};
use crate::registry::{TagAnswer, TagQuestion};
use std::collections::BTreeMap;
use tidegate_spec::{EnvironmentRef, ImageName};
use tokio::sync::Mutex;

const KEY: &str = "job.environment.image";

/// What registries have answered during one request, by workspace and image. All runs of a batch share one question.
#[derive(Default)]
pub(crate) struct ImageDigests {
    answers: Mutex<BTreeMap<(String, ImageName), RegistryLookup>>,
}

#[derive(Clone)]
struct RegistryLookup {
    answer: TagAnswer,
    /// The workspace has a login for the registry.
    has_login: bool,
}

impl ImageDigests {
    /// Adds the digest to the image of an environment. Returns a warning if the registry does not name the digest; the nodes may get
    /// the image all the same.
    pub(crate) async fn pin(
        &self,
        admission: &Admission,
        workspace: String,
        environment: &mut EnvironmentRef,
    ) -> Result<Option<String>, AdmissionError> {
        let Some(written) = environment.image_mut() else { return Ok(None) };
        let image = ImageName::resolve(written, &admission.config.outside)
            .map_err(|error| no_image(UnusableImage::Forbidden(error)))?;
        if image.digest.is_some() || image.has_no_registry() {
            return Ok(None);
        }
        let registry = &image.registry;
        let secret = image.login_secret();
        let RegistryLookup { answer, has_login } = self.ask(admission, workspace, &image).await?;
        let why = match answer {
            TagAnswer::Digest(digest) => {
                *written = format!("{written}@{digest}");
                return Ok(None);
            }
            TagAnswer::Absent => return Err(no_image(UnusableImage::Absent { image })),
            TagAnswer::Refused if has_login => {
                return Err(no_image(UnusableImage::LoginRefused { image, secret }));
            }
            TagAnswer::Refused => {
                format!("the image does not exist, or needs USER:PASSWORD in `tidegate secret set {secret}`")
            }
            TagAnswer::Unknown(why) => why.to_string(),
        };
        Ok(Some(format!(
            "the registry {registry} does not name the digest of {image} ({why}), so each node uses what it finds under this tag"
        )))
    }

    /// The lock is held during the request, so that the other runs of a batch wait for its answer instead of asking too.
    async fn ask(
        &self,
        admission: &Admission,
        workspace: String,
        image: &ImageName,
    ) -> Result<RegistryLookup, AdmissionError> {
        let mut answers = self.answers.lock().await;
        let key = (workspace, image.clone());
        if let Some(known) = answers.get(&key) {
            return Ok(known.clone());
        }
        let login = admission.controller.secret(&key.0, &image.login_secret()).await?;
        let has_login = login.is_some();
        let question =
            TagQuestion { image: image.clone(), login, may_ask_outside: admission.config.outside.allowed };
        let answer = waiting(move || question.ask()).await?;
        Ok(answers.entry(key).or_insert(RegistryLookup { answer, has_login }).clone())
    }
}

/// Gives the image of a request that is sent again the digest that it got at first.
pub(crate) fn keep_digest(environment: &mut EnvironmentRef, earlier: &EnvironmentRef) {
    if let Some(image) = environment.image_mut()
        && let Some(pinned) = earlier.definition().and_then(|definition| definition.image.as_ref())
        && pinned.split_once('@').is_some_and(|(tagged, _)| tagged == image.as_str())
    {
        image.clone_from(pinned);
    }
}

fn no_image(error: UnusableImage) -> AdmissionError {
    AdmissionError::new(error, KEY)
}
