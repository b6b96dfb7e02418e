//! Limits the peak memory use of a decoder. All crates with fuzz targets share this file.

use peak_alloc::PeakAlloc;

/// A fuzz target, which panics if an assertion about its decoder fails.
pub type Target = fn(&[u8]);

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// Runs `work`, and asserts that memory use never grows by more than `max_bytes`.
pub fn with_memory_limit<T>(max_bytes: usize, work: impl FnOnce() -> T) -> T {
    MEMORY.reset_peak_usage();
    let before = MEMORY.current_usage();
    let result = work();
    let peak = MEMORY.peak_usage().saturating_sub(before);
    assert!(
        peak <= max_bytes,
        "{peak} bytes held at once, at most {max_bytes} allowed"
    );
    result
}
