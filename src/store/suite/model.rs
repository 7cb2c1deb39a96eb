//! Comparison of a store with a list of messages, under random operations.

use std::collections::{BTreeMap, VecDeque};

use switchboard_test_support::effort;
use switchboard_wire::stored::Position;

use super::*;

/// Numbers that follow from a seed, whatever the engine draws.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u32) -> u32 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as u32 % end
    }
}

struct ModelStream {
    stream: Stream,
    head: Position,
    messages: VecDeque<(Link, Bytes)>,
    keys: BTreeMap<String, (u64, Link)>,
}

impl ModelStream {
    fn check_append(&mut self, append: Append, result: &Result<Link, StoreError>) {
        if let Some(key) = &append.key
            && let Some((digest, link)) = self.keys.get(&*key.id)
        {
            return assert_eq!(
                result,
                &if *digest == key.digest {
                    Ok(*link)
                } else {
                    Err(StoreError::KeyReused)
                }
            );
        }

        let link = result.clone().unwrap();
        assert_eq!(link.previous(), self.head);
        self.head = link.position;
        if let Some(key) = append.key {
            self.keys.insert(key.id.to_string(), (key.digest, link));
        }
        self.messages.push_back((link, append.body));

        let Retention { count, bytes, .. } = self.stream.retention;
        while self.messages.len() > count as usize
            || self
                .messages
                .iter()
                .map(|(_, body)| body.len())
                .sum::<usize>()
                > bytes as usize
        {
            self.messages.pop_front();
        }
    }

    fn check_read(&self, read: &Read, page: Page) {
        let skipped = match read.from {
            ReadFrom::After(offset) => self
                .messages
                .iter()
                .filter(|(link, _)| link.position.offset <= offset)
                .count(),
            ReadFrom::Last(count) => self.messages.len().saturating_sub(count as usize),
            ReadFrom::Confirmed | ReadFrom::Before(_) => unreachable!("these are not generated"),
        };
        let mut wanted = Vec::new();
        let mut bytes = 0;
        for message in self
            .messages
            .iter()
            .skip(skipped)
            .take(read.count_max as usize)
        {
            bytes += message.1.len();
            if bytes > read.bytes_max as usize && !wanted.is_empty() {
                break;
            }
            wanted.push(message.clone());
        }

        let oldest = self
            .messages
            .front()
            .map_or(self.head, |(link, _)| link.previous());
        let entries: Vec<_> = page
            .entries
            .into_iter()
            .map(|entry| (entry.link, entry.body))
            .collect();
        assert_eq!(
            (page.oldest, page.head, entries),
            (oldest, self.head, wanted),
            "{read:?}"
        );
    }
}

fn random_append(dice: &mut Dice, stream: &Stream) -> Append {
    let body = char::from(b'a' + dice.below(26) as u8)
        .to_string()
        .repeat(dice.below(20) as usize);
    match dice.below(4) {
        0 => keyed(
            stream,
            &body,
            &dice.below(20).to_string(),
            dice.below(2).into(),
        ),
        _ => message(stream, body),
    }
}

pub(crate) async fn random_operations_agree_with_a_model(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let mut dice = Dice(std::env::var("SWITCHBOARD_SEED").map_or(1, |seed| seed.parse().unwrap()));
    let mut models = Vec::new();
    for (count, bytes) in [(1, 100), (6, 1000), (100, 60)] {
        let stream = Stream {
            key: format!("model-{count}").into(),
            retention: Retention {
                count,
                bytes,
                ..WIDE
            },
        };
        let head = read_all(store, &stream).await.head;
        models.push(ModelStream {
            stream,
            head,
            messages: VecDeque::new(),
            keys: BTreeMap::new(),
        });
    }

    for _ in 0..effort(200, 5000) {
        let model = &mut models[dice.below(3) as usize];
        match dice.below(20) {
            0 => assert_eq!(
                store.delete(model.stream.clone(), None).await,
                Ok(model.messages.drain(..).count() as u64)
            ),
            1..8 => {
                let targets: Vec<usize> = (0..=dice.below(5))
                    .map(|_| dice.below(3) as usize)
                    .collect();
                let appends: Vec<_> = targets
                    .iter()
                    .map(|at| random_append(&mut dice, &models[*at].stream))
                    .collect();
                let results = try_append_all(store, appends.clone()).await;
                assert_eq!(results.len(), appends.len());
                for ((at, append), result) in targets.into_iter().zip(appends).zip(&results) {
                    models[at].check_append(append, result);
                }
            }
            _ => {
                let after = ReadFrom::After(model.head.offset + 1 - u64::from(dice.below(10)));
                let from = if dice.below(2) == 0 {
                    after
                } else {
                    ReadFrom::Last(dice.below(9))
                };
                let count_max = dice.below(8);
                let bytes_max = dice.below(80);
                let read = Read {
                    stream: model.stream.clone(),
                    from,
                    count_max,
                    bytes_max,
                };
                model.check_read(&read, store.read(read.clone()).await.unwrap());
            }
        }
    }
}
