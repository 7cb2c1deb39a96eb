/**
 * Binary form of the messages between servers. A record has the lengths of its two parts in four
 * bytes each, the JSON of a message, and the bytes that belong to it.
 */

const HEAD_BYTES = 8;

/**
 * @param {string} json
 * @param {Buffer[]} attachments
 */
export function recordOf(json, attachments) {
  const head = Buffer.alloc(HEAD_BYTES);
  const text = Buffer.from(json);
  const record = Buffer.concat([head, text, ...attachments]);

  record.writeUInt32BE(text.length, 0);
  record.writeUInt32BE(record.length - HEAD_BYTES - text.length, 4);
  return record;
}

/**
 * Parsed message and bytes of each record in a payload.
 * @param {Buffer} payload
 * @returns {Generator<[message: any, bytes: Buffer]>}
 */
export function* recordsIn(payload) {
  for (let start = 0; start < payload.length; ) {
    const middle = start + HEAD_BYTES + payload.readUInt32BE(start);
    const end = middle + payload.readUInt32BE(start + 4);
    if (end > payload.length) throw new TypeError('a message of another server is malformed');

    yield [JSON.parse(payload.toString('utf8', start + HEAD_BYTES, middle)), payload.subarray(middle, end)];
    start = end;
  }
}
