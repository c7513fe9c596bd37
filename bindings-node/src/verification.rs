//! Verification of a store.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use napi::bindgen_prelude::*;
use napi_derive::napi;
use serde_json::json;
use spanlog::repair::Verification;

use crate::arguments::{self, Arguments};
use crate::errors::guarded;
use crate::work::Work;

/// A verification that is run step by step.
#[napi]
pub struct NativeVerification(Arc<Mutex<Verification>>);

/// Creates a verification of the store at `root`.
#[napi(catch_unwind)]
pub fn verification(root: String, options: String) -> Result<NativeVerification> {
    guarded(|| Verification::new(root, &arguments::options(&Arguments::parse(&options)?)?))
        .map(NativeVerification::new)
}

impl NativeVerification {
    pub fn new(verification: Verification) -> Self {
        Self(Arc::new(Mutex::new(verification)))
    }
}

fn locked(verification: &Mutex<Verification>) -> MutexGuard<'_, Verification> {
    verification.lock().unwrap_or_else(PoisonError::into_inner)
}

#[napi]
impl NativeVerification {
    /// Runs the next step. Returns the progress, or the result after the last step.
    #[napi(catch_unwind)]
    pub fn step(&self) -> AsyncTask<Work> {
        let verification = Arc::clone(&self.0);
        Work::json(move || {
            let mut verification = locked(&verification);
            Ok(match verification.step()? {
                None => json!(verification.report()),
                Some(now) => json!(now),
            })
        })
    }
}
