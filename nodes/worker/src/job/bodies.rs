//! A cache of recent job bodies, each parsed once.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use tidegate_store::Digest;
use tidegate_types::ids::ContentId;

use super::{JobPlan, plan::JobPlanError};

/// The maximum total size of the cached bodies, in bytes before parsing.
const KEPT_BYTES: usize = 32 << 20;

/// A parsed job, or the reason why its body cannot run.
pub(crate) type ParsedBody = Arc<Result<JobPlan, JobPlanError>>;

/// A bounded cache. A body that is not in it is fetched again.
#[derive(Debug, Default)]
pub(crate) struct JobCache {
    by_id: HashMap<ContentId, (ParsedBody, usize)>,
    oldest: VecDeque<ContentId>,
    bytes: usize,
}

impl JobCache {
    /// Adds a body. If its content does not match `id`, it is dropped, and fetched when it is needed.
    pub(crate) fn put(&mut self, id: ContentId, body: &[u8]) {
        if self.by_id.contains_key(&id) {
            return;
        }
        if Digest::of(body).as_bytes() != &id.0 {
            return tracing::error!(body = %id, "dropping a body from a controller: its content does not match its id");
        }
        self.by_id.insert(id, (Arc::new(JobPlan::read(body)), body.len()));
        self.oldest.push_back(id);
        self.bytes += body.len();
        while self.bytes > KEPT_BYTES && self.oldest.len() > 1 {
            let Some(oldest) = self.oldest.pop_front() else { break };
            self.bytes -= self.by_id.remove(&oldest).map_or(0, |(_, bytes)| bytes);
        }
    }

    /// Returns the parsed body with `id`, or `None` if it is not in the cache.
    pub(crate) fn get(&self, id: &ContentId) -> Option<ParsedBody> {
        self.by_id.get(id).map(|(parsed, _)| parsed.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(command: &str) -> (ContentId, Vec<u8>) {
        let body = format!(r#"{{"command":"{command}","environment":"azureml:e:1"}}"#).into_bytes();
        (ContentId(*Digest::of(&body).as_bytes()), body)
    }

    #[test]
    fn job_body_is_parsed_once_and_verified_against_its_id() {
        let mut bodies = JobCache::default();
        let (id, bytes) = body("true");
        bodies.put(id, &bytes);
        bodies.put(id, &bytes);
        assert_eq!(bodies.get(&id).unwrap().as_ref().as_ref().unwrap().spec.command, "true");
        let (other, _) = body("false");
        bodies.put(other, &bytes);
        assert!(bodies.get(&other).is_none());
    }

    #[test]
    fn job_body_cache_evicts_the_oldest_entries() {
        let mut bodies = JobCache::default();
        let ids: Vec<ContentId> = (0..3)
            .map(|number| {
                let (id, bytes) = body(&format!("{number}{}", "x".repeat(KEPT_BYTES / 2)));
                bodies.put(id, &bytes);
                id
            })
            .collect();
        assert!(bodies.get(&ids[0]).is_none());
        assert!(bodies.get(&ids[2]).is_some());
        assert!(bodies.bytes <= KEPT_BYTES);
    }
}
