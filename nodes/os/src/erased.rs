//! Hides the types of work for another thread, and of its result.
//!
//! A runtime compiles its tasks and channels again for each type of closure and of result, which is over a hundred functions
//! each time. With the types here it compiles them once.

use std::any::Any;

/// The result of work, without its type.
pub struct ErasedResult(Box<dyn Any + Send>);

impl ErasedResult {
    pub fn new<T: Send + 'static>(result: T) -> ErasedResult {
        ErasedResult(Box::new(result))
    }

    /// Gives the result its type back. Call it in the function that has erased the type.
    ///
    /// # Panics
    /// If `T` is another type.
    pub fn restore<T: 'static>(self) -> T {
        match self.0.downcast() {
            Ok(result) => *result,
            Err(_) => unreachable!("a result is restored to the type that it had"),
        }
    }
}

/// Turns any work into one type of closure.
pub fn erase<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Box<dyn FnOnce() -> ErasedResult + Send> {
    Box::new(move || ErasedResult::new(work()))
}
