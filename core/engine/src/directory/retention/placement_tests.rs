//! Expected choices of each strategy, including those of RocketMQ's own test.

use super::*;
use crate::error::ErrorKind;
use crate::options::Role;

/// Returns candidates of equal size. Their ids are their indexes.
fn equal(paths: &[&str]) -> Vec<Directory> {
    sized(&paths.iter().map(|&path| (path, 1 << 40)).collect::<Vec<_>>())
}

/// Returns candidates with the given numbers of available bytes, each on a disk of its own. Their
/// ids are their indexes.
fn sized(rows: &[(&str, u64)]) -> Vec<Directory> {
    let candidate = |(id, &(path, available)): (usize, &(&str, u64))| Directory {
        device: id as u64,
        usage: Usage::new(1, available),
        ..Directory::new(id as u64, path, Role::ReadWrite)
    };
    rows.iter().enumerate().map(candidate).collect()
}

/// Returns the paths in order of preference.
fn paths(placement: Placement, number: u64, candidates: &[Directory]) -> Vec<&str> {
    let path = |i: usize| candidates[i].path.to_str().unwrap();
    order(placement, number, candidates).into_iter().map(path).collect()
}

/// Returns how many of the first `count` segments each candidate gets if the sizes do not change.
fn shares(placement: Placement, count: u64, candidates: &[Directory]) -> Vec<u64> {
    let mut shares = vec![0; candidates.len()];
    (0..count).for_each(|number| shares[order(placement, number, candidates)[0]] += 1);
    shares
}

#[test]
fn placement_names_round_trip() {
    for placement in Placement::ALL {
        assert_eq!(placement.to_string().parse::<Placement>().unwrap(), placement);
    }
    for text in ["", "Rocketmq", "free_space", "hash "] {
        let error = text.parse::<Placement>().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.message().contains("rocketmq, free-space or hash"), "{error}");
    }
}

#[test]
fn order_of_few_candidates() {
    for placement in Placement::ALL {
        assert_eq!(order(placement, 7, &[]), Vec::<usize>::new());
        assert_eq!(order(placement, 7, &equal(&["/only"])), [0]);
    }
}

#[test]
fn order_is_independent_of_candidate_order() {
    let forward = sized(&[("/a", 5), ("/b", 0), ("/c", 900), ("/d", 77)]);
    let mut backward = forward.clone();
    backward.reverse();
    for placement in Placement::ALL {
        for number in (0..200).chain([u64::MAX - 1, u64::MAX]) {
            let mut sorted = order(placement, number, &forward);
            assert_eq!(
                paths(placement, number, &forward),
                paths(placement, number, &backward),
                "{placement} {number}"
            );
            sorted.sort_unstable();
            assert_eq!(sorted, [0, 1, 2, 3]);
        }
    }
}

#[test]
fn rocketmq_rotates_in_java_string_order() {
    let candidates = equal(&["/d1", "/d2", "/d10"]);
    let rows = [
        (0, ["/d1", "/d10", "/d2"]),
        (1, ["/d10", "/d2", "/d1"]),
        (2, ["/d2", "/d1", "/d10"]),
        (3, ["/d1", "/d10", "/d2"]),
        (u64::MAX, ["/d1", "/d10", "/d2"]),
    ];
    for (number, expected) in rows {
        assert_eq!(paths(Placement::Rocketmq, number, &candidates), expected, "{number}");
    }
}

#[test]
fn rocketmq_compares_utf16_code_units() {
    // U+1F600 is the surrogate pair D83D DE00, which sorts before U+FF5E although its value is
    // larger.
    let candidates = equal(&["/\u{FF5E}", "/\u{1F600}"]);
    assert_eq!(paths(Placement::Rocketmq, 0, &candidates), ["/\u{1F600}", "/\u{FF5E}"]);
}

/// The cases of RocketMQ's MultiPathMappedFileQueueTest: 1,024 files over three paths; only two
/// paths after file 500; path b full after files 0, 1 and 2.
#[test]
fn rocketmq_choices_match_its_own_test() {
    let abc = ["a/", "b/", "c/"];
    let all = equal(&abc);
    let two = equal(&abc[..2]);
    let without_b = equal(&["a/", "c/"]);
    for number in 0..1024 {
        assert_eq!(paths(Placement::Rocketmq, number, &all)[0], abc[number as usize % 3]);
    }
    for number in 501..1024 {
        assert_eq!(paths(Placement::Rocketmq, number, &two)[0], abc[number as usize % 2]);
    }
    assert_eq!(paths(Placement::Rocketmq, 3, &without_b)[0], "c/");
    assert_eq!(paths(Placement::Rocketmq, 4, &without_b)[0], "a/");
}

#[test]
fn free_space_shares_are_proportional() {
    let candidates = sized(&[("/small", 100), ("/big", 1000)]);
    for count in [11, 110, 1100, 11_000] {
        let shares = shares(Placement::FreeSpace, count, &candidates);
        let expected = count / 11;
        assert!(shares[0].abs_diff(expected) <= 2, "{count}: {shares:?}");
    }
    let equal_shares = shares(Placement::FreeSpace, 300, &equal(&["/a", "/b", "/c"]));
    assert!(equal_shares.iter().all(|share| share.abs_diff(100) <= 2), "{equal_shares:?}");
}

/// Disks of different sizes fill up at the same rate.
#[test]
fn free_space_fills_unequal_disks_evenly() {
    let full = [100_u64, 1000, 350];
    let mut left = full;
    for number in 0..1400 {
        let candidates = sized(&[("/a", left[0]), ("/b", left[1]), ("/c", left[2])]);
        let chosen = order(Placement::FreeSpace, number, &candidates)[0];
        assert!(left[chosen] > 0, "segment {number} is on a full disk: {left:?}");
        left[chosen] -= 1;
        if number % 100 == 99 {
            let ratios: Vec<f64> =
                left.iter().zip(full).map(|(&now, all)| now as f64 / all as f64).collect();
            let spread = ratios.iter().fold(0.0_f64, |widest, a| {
                ratios.iter().fold(widest, |widest, b| widest.max((a - b).abs()))
            });
            assert!(spread <= 0.05, "after {number} segments: {ratios:?}");
        }
    }
    assert_eq!(left.iter().sum::<u64>(), 50);
}

#[test]
fn free_space_falls_back_to_largest_free_space() {
    let candidates = sized(&[("/a", 10), ("/b", 500), ("/c", 90), ("/d", 0)]);
    for number in 0..50 {
        let order = paths(Placement::FreeSpace, number, &candidates);
        let rest: Vec<_> =
            ["/b", "/c", "/a", "/d"].into_iter().filter(|&path| path != order[0]).collect();
        assert_ne!(order[0], "/d", "a full disk must not be the first choice");
        assert_eq!(order[1..], rest);
    }
}

#[test]
fn free_space_accepts_any_sizes() {
    let rows: [&[u64]; 4] = [&[0, 0, 0], &[u64::MAX; 3], &[u64::MAX, 0, 1], &[1, 0, 0]];
    for sizes in rows {
        let names = ["/a", "/b", "/c"];
        let candidates = sized(&names.into_iter().zip(sizes.iter().copied()).collect::<Vec<_>>());
        let shares = shares(Placement::FreeSpace, 300, &candidates);
        assert_eq!(shares.iter().sum::<u64>(), 300);
        let even = sizes.iter().all(|&size| size == sizes[0]);
        assert!(!even || shares.iter().all(|share| share.abs_diff(100) <= 2), "{shares:?}");
    }
}

#[test]
fn hash_is_uniform_and_ignores_sizes_and_paths() {
    let candidates = sized(&[("/a", 1), ("/b", 1 << 50), ("/c", 0), ("/d", 7)]);
    let shares = shares(Placement::Hash, 4000, &candidates);
    assert!(shares.iter().all(|share| share.abs_diff(1000) <= 120), "{shares:?}");
    let mut moved = candidates.clone();
    moved.iter_mut().for_each(|candidate| candidate.path = "/elsewhere".into());
    for number in 0..100 {
        assert_eq!(
            order(Placement::Hash, number, &candidates),
            order(Placement::Hash, number, &moved)
        );
    }
}

#[test]
fn hash_moves_segments_only_to_new_directory() {
    let before = equal(&["/a", "/b", "/c", "/d"]);
    let after = equal(&["/a", "/b", "/c", "/d", "/e"]);
    let mut moved = 0_u64;
    for number in 0..5000 {
        let old = order(Placement::Hash, number, &before)[0];
        let new = order(Placement::Hash, number, &after)[0];
        assert!(old == new || new == 4, "segment {number} moved between old directories");
        moved += u64::from(old != new);
    }
    assert!(moved.abs_diff(1000) <= 120, "{moved} of 5000 moved to the fifth directory");
}

/// Directories on one disk share its free space, and that of `force` is kept free.
#[test]
fn free_space_counts_each_disk_once() {
    let mut candidates = sized(&[("/a", 1000), ("/b", 1000), ("/c", 2000)]);
    candidates[1].device = 0;
    candidates[2].thresholds.force_free_bytes = 1000;
    let shares = shares(Placement::FreeSpace, 400, &candidates);
    let is_close = |(share, expected): (&u64, u64)| share.abs_diff(expected) <= 2;
    assert!(shares.iter().zip([100, 100, 200]).all(is_close), "{shares:?}");
}
