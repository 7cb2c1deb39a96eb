/** Source of text, in place of a language model. */
import { setTimeout as sleep } from 'node:timers/promises';

/** Time between two words: 50 a second. */
const WORD_MS = 20;

const PARTS = [
  ['A patient gateway', 'The new leader', 'Every open socket', 'One small café', 'The night shift'],
  ['forwards', 'remembers', 'counts', 'waits for', 'replays'],
  ['the last message.', 'a quiet heartbeat.', 'each word in order.', 'the morning news.'],
];

/**
 * Yields numbered random sentences word by word, so that a reader can see a gap.
 * @param {number} sentences
 */
export async function* generate(sentences) {
  let due = performance.now();
  for (let number = 1; number <= sentences; number++) {
    const parts = PARTS.map((choices) => choices[Math.floor(Math.random() * choices.length)]);
    for (const word of `(${number}) ${parts.join(' ')}`.split(' ')) {
      due += WORD_MS;
      await sleep(Math.max(0, due - performance.now()));
      yield `${word} `;
    }
  }
}
