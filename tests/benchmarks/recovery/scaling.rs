//! Measurements of `trimtab recover` alone: the gain from more threads, and the cost of an interrupted run.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::files::{Cache, Scratch};
use crate::median;
use crate::programs::Trimtab;

/// Measures copies of the unclean log dir `source` with a warm cache and prints the ratios.
pub(crate) fn run(trimtab: &Trimtab, scratch: &Scratch, source: &Path, rounds: u16) -> Result<()> {
    let one_thread = Trimtab { binary: trimtab.binary.clone(), threads: 1 };
    let warm_copy = || {
        let dir = scratch.copy(source)?;
        Cache::Warm.prepare(&dir).map(|()| dir)
    };
    trimtab.recover(&warm_copy()?)?;
    let (mut serial, mut parallel, mut resumed) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..rounds {
        let mut order = [(&one_thread, &mut serial), (trimtab, &mut parallel)];
        order.rotate_left(usize::from(round % 2));
        for (program, times) in order {
            times.push(program.recover(&warm_copy()?)?);
        }
    }
    let (serial, parallel) = (median(serial), median(parallel));
    for _ in 0..rounds {
        let dir = warm_copy()?;
        one_thread.kill_after(&dir, Duration::from_secs_f64(serial / 2000.0))?;
        resumed.push(one_thread.recover(&dir)?);
    }
    let resumed = median(resumed);
    println!("\n1 thread: {serial:.0} ms; {} threads: {parallel:.0} ms, {:.2} x", trimtab.threads, serial / parallel);
    println!("rerun after a kill at half time: {resumed:.0} ms, {:.0} % of a full run", 100.0 * resumed / serial);
    Ok(())
}
