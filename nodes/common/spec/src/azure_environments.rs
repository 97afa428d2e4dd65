//! The packages of Azure ML's own environments, for nodes that build these environments from packages.
//!
//! Python and the main packages have the minor versions of the files in `Azure/azureml-assets` on GitHub, below
//! `assets/training/general/environments` and `assets/responsibleai/environments`. Left out are packages that only
//! serve requests, and Azure's own clients. Those clients bring MLflow, which many programs import, so it is listed
//! instead.

use std::sync::LazyLock;

use crate::job::EnvironmentRef;

/// An environment that Azure ML offers to all workspaces.
#[derive(Debug, PartialEq, Eq)]
pub struct AzureEnvironment {
    /// The name in the registry `azureml`. In a workspace it has the prefix `AzureML-`.
    pub name: &'static str,
    /// The version or range of versions of Python, in a form that `uv` and conda accept.
    pub python: &'static str,
    /// The packages from PyPI.
    pub packages: &'static [&'static str],
}

/// Defines an environment for tabular data, with the given version of scikit-learn and further packages.
macro_rules! sklearn {
    ($name:literal, $python:literal, $sklearn:literal $(, $more:literal)*) => {
        AzureEnvironment {
            name: $name,
            python: $python,
            packages: &[
                $sklearn, "numpy<2", "scipy~=1.10", "joblib", "matplotlib", "psutil", "tqdm", "mlflow-skinny<3"
                $(, $more)*
            ],
        }
    };
}

/// Defines an Azure Container for PyTorch, with the given version of PyTorch.
macro_rules! pytorch {
    ($name:literal, $torch:literal) => {
        AzureEnvironment {
            name: $name,
            python: ">=3.10,<3.12",
            packages: &[
                $torch,
                "torchvision",
                "transformers",
                "datasets",
                "accelerate",
                "tensorboard",
                "matplotlib",
                "psutil",
                "regex",
                "tqdm",
                "mlflow-skinny<3",
            ],
        }
    };
}

macro_rules! tensorflow {
    ($name:literal, $python:literal, $($package:literal),*) => {
        AzureEnvironment {
            name: $name,
            python: $python,
            packages: &[$($package,)* "numpy<2", "scipy", "matplotlib", "psutil", "tqdm", "mlflow-skinny<3"],
        }
    };
}

/// The known environments. Within each family, the newest comes first.
const ENVIRONMENTS: &[AzureEnvironment] = &[
    sklearn!("sklearn-1.5", ">=3.10,<3.12", "scikit-learn~=1.5.0", "pandas~=1.5.3"),
    sklearn!("sklearn-1.1", ">=3.8,<3.11", "scikit-learn~=1.1.0", "pandas~=1.3"),
    sklearn!("sklearn-1.0", ">=3.8,<3.11", "scikit-learn~=1.0.0", "pandas~=1.3"),
    sklearn!(
        "lightgbm-3.3",
        ">=3.10,<3.12",
        "scikit-learn~=1.5.1",
        "pandas~=1.5.3",
        "lightgbm>=4.6.0",
        "xgboost~=1.7.6",
        "distributed"
    ),
    pytorch!("acpt-pytorch-2.8-cuda12.6", "torch~=2.8.0"),
    pytorch!("acpt-pytorch-2.7-cuda12.6", "torch~=2.7.0"),
    pytorch!("acpt-pytorch-2.5-cuda12.4", "torch~=2.5.0"),
    pytorch!("acpt-pytorch-2.4-cuda12.4", "torch~=2.4.0"),
    pytorch!("acpt-pytorch-2.3-cuda12.1", "torch~=2.3.0"),
    pytorch!("acpt-pytorch-2.2-cuda12.1", "torch~=2.2.0"),
    pytorch!("acpt-pytorch-2.1-cuda12.1", "torch~=2.1.0"),
    pytorch!("acpt-pytorch-2.0-cuda11.7", "torch~=2.0.0"),
    pytorch!("acpt-pytorch-1.13-cuda11.7", "torch~=1.13.0"),
    tensorflow!(
        "tensorflow-2.16-cuda12",
        ">=3.10,<3.12",
        "tensorflow[and-cuda]==2.16.2",
        "tf-keras~=2.16.0",
        "tensorflow-datasets~=4.9.0",
        "pandas~=2.2.2"
    ),
    tensorflow!(
        "tensorflow-2.12-cuda11",
        ">=3.8,<3.12",
        "tensorflow~=2.12.0",
        "tensorflow-datasets~=4.5.0",
        "pandas~=1.5.3"
    ),
    AzureEnvironment {
        name: "responsibleai-tabular",
        python: ">=3.9,<3.11",
        packages: &[
            "responsibleai~=0.36.0",
            "raiwidgets~=0.36.0",
            "scikit-learn~=1.5.1",
            "mlflow-skinny<3",
            "mltable==1.5.0",
            "plotly==5.6.0",
            "kaleido==0.2.1",
            "pdfkit==1.0.0",
            "markupsafe<=2.1.2",
            "itsdangerous<=2.1.2",
        ],
    },
    AzureEnvironment {
        name: "responsibleai-text",
        python: ">=3.9,<3.11",
        packages: &[
            "ml-wrappers~=0.5.5",
            "torch>=2.2.2",
            "captum",
            "transformers>=4.17.0",
            "datasets",
            "bert-score==0.3.13",
            "nlp-feature-extractors==0.1.0",
            "numpy==1.26.2",
            "mlflow-skinny<3",
            "mltable==1.5.0",
        ],
    },
    AzureEnvironment {
        name: "responsibleai-vision",
        python: ">=3.9,<3.11",
        packages: &[
            "responsibleai~=0.36.0",
            "raiwidgets~=0.36.0",
            "responsibleai-vision==0.3.8",
            "ml-wrappers~=0.5.5",
            "torch>=2.2.2",
            "torchvision",
            "captum",
            "fastai",
            "opencv-python-headless==4.8.1.78",
            "mlflow-skinny<3",
            "mltable==1.5.0",
        ],
    },
];

/// The environment `automl`. Azure's own contains its closed AutoML runtime; here the name stands for the packages of
/// AutoML's trials, which load their models.
pub(crate) static AUTOML: LazyLock<AzureEnvironment> = LazyLock::new(|| AzureEnvironment {
    name: "automl",
    python: ">=3.10",
    packages: Vec::from_iter(include_str!("pipeline/automl/requirements.txt").lines()).leak(),
});

/// Returns the Azure ML environment that `environment` names, if any: by its name in a workspace, such as
/// `azureml:AzureML-sklearn-1.5@latest`, by its name in the registry `azureml`, or by its image.
pub fn azure_environment(environment: &EnvironmentRef) -> Option<&'static AzureEnvironment> {
    let name = azure_name(environment)?.to_ascii_lowercase();
    let name = plain(&name);
    if ["automl", "ai-ml-automl"].contains(&name) {
        return Some(&*AUTOML);
    }
    // Match by prefix, because longer names such as `sklearn-1.5-ubuntu22.04-py310-cpu` refer to the same environment.
    // The CUDA suffix does not affect the packages.
    let is_same = |known: &&AzureEnvironment| {
        let known = plain(known.name).split("-cuda").next().unwrap_or_default();
        name.strip_prefix(known).is_some_and(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()))
    };
    ENVIRONMENTS.iter().find(is_same)
}

/// Strips the prefix `acpt-` from `name`. The environments for PyTorch had names without it at first.
fn plain(name: &str) -> &str {
    name.strip_prefix("acpt-").unwrap_or(name)
}

/// Returns the name of `environment` in the registry `azureml`, or `None` if it is not one of Azure ML's own.
fn azure_name(environment: &EnvironmentRef) -> Option<String> {
    const IN_WORKSPACE: &str = "azureml-";
    match environment {
        EnvironmentRef::Reference(written) => {
            // The last key is the name without a version.
            let name = environment.lookup_keys().pop()?;
            if written.starts_with("azureml://registries/azureml/") {
                return Some(name);
            }
            let (start, rest) = name.split_at_checked(IN_WORKSPACE.len())?;
            start.eq_ignore_ascii_case(IN_WORKSPACE).then(|| rest.to_owned())
        }
        EnvironmentRef::Inline(environment) => {
            let image = environment.image.as_deref().filter(|_| environment.conda_file.is_none())?;
            let name = image.strip_prefix("mcr.microsoft.com/azureml/curated/")?;
            name.split([':', '@']).next().map(str::to_owned)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_environment(written: &str) -> Option<&'static str> {
        let environment = if written.starts_with("azureml:") {
            EnvironmentRef::Reference(written.to_owned())
        } else {
            EnvironmentRef::Inline(Box::new(crate::InlineEnvironment {
                image: Some(written.to_owned()),
                ..crate::InlineEnvironment::default()
            }))
        };
        azure_environment(&environment).map(|environment| environment.name)
    }

    #[test]
    fn azure_curated_environments_are_found_by_all_name_forms() {
        for (written, name) in [
            ("azureml:AzureML-sklearn-1.5@latest", "sklearn-1.5"),
            ("azureml:AzureML-sklearn-1.0-ubuntu20.04-py38-cpu:12", "sklearn-1.0"),
            ("azureml://registries/azureml/environments/sklearn-1.5/labels/latest", "sklearn-1.5"),
            ("azureml:AzureML-AutoML@prod", "automl"),
            ("azureml:AzureML-lightgbm-3.3@latest", "lightgbm-3.3"),
            ("azureml:AzureML-tensorflow-2.16-cuda12@latest", "tensorflow-2.16-cuda12"),
            ("azureml:AzureML-ACPT-pytorch-1.13-py38-cuda11.7-gpu:10", "acpt-pytorch-1.13-cuda11.7"),
            ("azureml:AzureML-acpt-pytorch-2.8-cuda12.6@latest", "acpt-pytorch-2.8-cuda12.6"),
            (
                "azureml://registries/azureml/environments/responsibleai-tabular/versions/28",
                "responsibleai-tabular",
            ),
            ("mcr.microsoft.com/azureml/curated/tensorflow-2.12-cuda11:latest", "tensorflow-2.12-cuda11"),
        ] {
            assert_eq!(find_environment(written), Some(name), "{written}");
        }
    }

    #[test]
    fn other_environment_names_do_not_match_azure_environments() {
        for written in [
            "azureml:sklearn-1.5:1",
            "azureml:AzureML-minimal-ubuntu@latest",
            "azureml://registries/mine/environments/sklearn-1.5/versions/1",
            "azureml:AzureML-lightgbm-3.2-ubuntu18.04-py37-cpu@latest",
            "azureml://registries/azureml/environments/acpt-pytorch-9.0-cuda20/versions/1",
            "azureml:é",
            "python:3.11",
        ] {
            assert_eq!(find_environment(written), None, "{written}");
        }
    }

    #[test]
    fn each_azure_environment_is_found_by_its_own_name() {
        for environment in ENVIRONMENTS {
            let written = format!("azureml:AzureML-{}:1", environment.name);
            assert_eq!(find_environment(&written), Some(environment.name));
        }
    }
}
