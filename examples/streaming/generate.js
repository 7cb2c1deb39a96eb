/** Source of text, in place of a language model. */
import { setTimeout as sleep } from 'node:timers/promises';

/** Time between two words: 50 a second. */
const WORD_MS = 20;

/** Headings and their paragraphs. Each pair has at most 55 words. */
const SECTIONS = [
  [
    'One message for each word',
    `The back end pushes every word of this answer to your inbox, and keeps no copy. The cluster
    stores the word and gives it a position. Your gateway then sends it to each tab that you have
    open.`,
  ],
  [
    'A reload',
    `A new page has no text. It asks for the latest messages of the inbox, and gets the answer from
    its first word. The live words follow the stored ones without a seam, while the back end keeps
    writing.`,
  ],
  [
    'A drain',
    `Before an upgrade, a gateway asks its clients to move. The client connects to the next gateway
    first, and leaves the old one afterwards. A reader sees no pause, so only a mark in the text
    shows the move.`,
  ],
  [
    'A lost gateway',
    `A gateway that crashes takes its sockets with it, but not the inbox. The client connects to
    another gateway and names the position of its last word. The text continues with the word
    after that one.`,
  ],
  [
    'A lost network',
    `In a tunnel, or between two cafés, no gateway can reach this page. The back end does not need
    to know, because the inbox collects the words. When the network returns, they arrive at once
    and in order.`,
  ],
  [
    'The count',
    `The back end numbers its words, and this page checks each number against the one before. A
    skipped number counts as lost, and a number that comes again counts as repeated. Both counters
    should stay at zero.`,
  ],
];

/**
 * Yields numbered sections word by word. A heading begins with `## `, and a newline ends a block.
 * @param {number} sections
 */
export async function* generate(sections) {
  let due = performance.now();
  for (let index = 0; index < sections; index++) {
    const [heading = '', paragraph = ''] = SECTIONS[index % SECTIONS.length] ?? [];
    for (const word of [`## ${index + 1}. `, ...wordsOf(heading), ...wordsOf(paragraph)]) {
      due += WORD_MS;
      await sleep(Math.max(0, due - performance.now()));
      yield word;
    }
  }
}

/** @param {string} block */
function wordsOf(block) {
  return block.split(/\s+/).map((word, index, all) => word + (index === all.length - 1 ? '\n' : ' '));
}
