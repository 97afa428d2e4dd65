//! The information that a scheduler has about a job, and the job orders that are derived from it.

use tidegate_sim_base::Micros;

/// The estimate of a job for which no run time was requested.
pub const UNKNOWN: Micros = Micros(u64::MAX);

/// The resources and run time that a job's user has requested. This is all that a scheduler knows about the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    pub submitted: Micros,
    pub cpus: u32,
    /// How long the job may run, or [`UNKNOWN`].
    pub estimate: Micros,
}

/// An order of jobs that does not change with time.
#[derive(Clone, Debug)]
pub struct JobOrder {
    /// The rank of each job.
    rank: Vec<u32>,
    /// The job at each rank.
    job: Vec<u32>,
}

impl JobOrder {
    /// Orders jobs by ascending `key`. Jobs with equal keys stay in the order of submission.
    pub fn by_key<K: Ord>(requests: &[Request], key: impl Fn(&Request) -> K) -> JobOrder {
        let mut job: Vec<u32> = (0..requests.len() as u32).collect();
        job.sort_by_cached_key(|job| (key(&requests[*job as usize]), *job));
        JobOrder::of(job)
    }

    /// Orders jobs by ascending `score`. Jobs with equal scores stay in the order of submission.
    pub fn by_score(requests: &[Request], score: impl Fn(&Request) -> f64) -> JobOrder {
        let scores: Vec<f64> = requests.iter().map(score).collect();
        let mut job: Vec<u32> = (0..requests.len() as u32).collect();
        job.sort_by(|a, b| scores[*a as usize].total_cmp(&scores[*b as usize]));
        JobOrder::of(job)
    }

    /// Orders jobs by submission, which is the order of `requests`.
    pub fn by_submission(requests: &[Request]) -> JobOrder {
        JobOrder::of((0..requests.len() as u32).collect())
    }

    /// Orders jobs by estimate, the shortest first.
    pub fn by_estimate(requests: &[Request]) -> JobOrder {
        JobOrder::by_key(requests, |request| request.estimate)
    }

    fn of(job: Vec<u32>) -> JobOrder {
        let mut rank = vec![0; job.len()];
        for (at, job) in job.iter().enumerate() {
            rank[*job as usize] = at as u32;
        }
        JobOrder { rank, job }
    }

    pub fn rank(&self, job: usize) -> usize {
        self.rank[job] as usize
    }

    pub fn job(&self, rank: usize) -> usize {
        self.job[rank] as usize
    }

    pub fn len(&self) -> usize {
        self.job.len()
    }

    pub fn is_empty(&self) -> bool {
        self.job.is_empty()
    }
}

/// Returns the F1 score of `request`. Jobs with lower scores start earlier (Carastan-Santos and de Camargo, SC'17).
pub fn f1(request: &Request) -> f64 {
    let seconds = |time: Micros| if time.0 == 0 { 0.1 } else { time.0 as f64 / 1e6 };
    libm::log10(seconds(request.estimate)) * f64::from(request.cpus)
        + 870.0 * libm::log10(seconds(request.submitted))
}
