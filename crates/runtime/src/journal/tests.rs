use std::fs::OpenOptions;
use std::io::Write;

use super::*;

fn entry(n: usize) -> Entry {
    Entry {
        kind: RecordKind::Intent,
        id: format!("id-{n}"),
        subject: "s".into(),
        trace_id: String::new(),
        body: serde_json::json!({ "n": n }),
    }
}

async fn write_records(path: &Path, count: usize) {
    let journal = Journal::open(path, Clock::fixed(7)).unwrap();
    for n in 0..count {
        assert_eq!(journal.write(entry(n)).await.unwrap(), n as u64);
    }
}

async fn reopen(path: &Path) -> Journal {
    // The writer thread releases the lock shortly after the journal is dropped.
    for _ in 0..20_000 {
        if let Ok(journal) = Journal::open(path, Clock::fixed(8)) {
            return journal;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    panic!("the journal is still open");
}

#[tokio::test]
async fn chain_continues_after_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("j.jsonl");
    write_records(&path, 3).await;
    let journal = reopen(&path).await;
    assert_eq!(journal.write(entry(3)).await.unwrap(), 3);
    assert!(Journal::open(&path, Clock::fixed(0)).unwrap_err().to_string().contains("open elsewhere"));
    let chain = verify(&path, None).unwrap();
    assert_eq!((chain.records, chain.torn), (4, false));
}

#[tokio::test]
async fn partial_record_is_removed_and_noted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("j.jsonl");
    write_records(&path, 2).await;
    drop(reopen(&path).await);
    let mut file = OpenOptions::new().append(true).open(&path).unwrap();
    file.write_all(b"{\"seq\":2,\"at").unwrap();
    assert!(verify(&path, None).unwrap().torn);
    drop(reopen(&path).await);
    let mut kinds = Vec::new();
    read(&path, |record| kinds.push(record.kind)).unwrap();
    assert_eq!(kinds, [RecordKind::Intent, RecordKind::Intent, RecordKind::Note]);
}

/// Appends only half of the bytes until truncation has failed the given number of times.
struct FailingDisk(File, usize);

impl Disk for FailingDisk {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        if self.1 == 0 {
            return self.0.write_all(bytes);
        }
        self.0.write_all(&bytes[..bytes.len() / 2])?;
        Err(std::io::Error::other("half of it"))
    }

    fn sync(&mut self) -> std::io::Result<()> {
        Ok(())
    }

    fn cut(&mut self, length: u64) -> std::io::Result<()> {
        if self.1 == 0 {
            return self.0.set_len(length);
        }
        self.1 -= 1;
        Err(std::io::Error::other("stuck"))
    }
}

#[tokio::test]
async fn writes_fail_until_partial_record_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("j.jsonl");
    let journal = Journal::open_with_disk(&path, Clock::fixed(7), |file| Box::new(FailingDisk(file, 2))).unwrap();
    for _ in 0..2 {
        assert!(journal.write(entry(0)).await.is_err());
    }
    assert_eq!(journal.write(entry(0)).await.unwrap(), 0);
    let chain = verify(&path, None).unwrap();
    assert_eq!((chain.records, chain.torn), (1, false));
}

#[tokio::test]
async fn verification_detects_every_modification() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("j.jsonl");
    write_records(&path, 8).await;
    let good = std::fs::read(&path).unwrap();
    let whole = verify(&path, None).unwrap();
    let damaged = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let read = verify(&path, Some((whole.records, &whole.head)));
        assert!(read.is_err(), "not found: {}", String::from_utf8_lossy(bytes));
    };
    for at in 0..good.len() {
        for bit in [1, 32] {
            let mut changed = good.clone();
            changed[at] ^= bit;
            damaged(&changed);
        }
    }
    let lines: Vec<&[u8]> = good.split_inclusive(|byte| *byte == b'\n').collect();
    for at in 0..lines.len() {
        damaged(&lines[..at].concat());
        let mut without = lines.clone();
        without.remove(at);
        damaged(&without.concat());
        let mut twice = lines.clone();
        twice.insert(at, lines[at]);
        damaged(&twice.concat());
        if at > 0 {
            let mut swapped = lines.clone();
            swapped.swap(at - 1, at);
            damaged(&swapped.concat());
        }
    }
    std::fs::write(&path, &good).unwrap();
    assert!(verify(&path, Some((whole.records, &whole.head))).is_ok());
    assert!(verify(&path, Some((3, &Tail::new(&path).read(3, |_, _| {}).unwrap().head))).is_ok());
}
