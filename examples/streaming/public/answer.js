/** Words of one answer, checked against the numbers that the back end gave them. */

/** @import { Piece } from '../server.js' */

export class Answer {
  /** Pieces in order, each with the number of words that are missing before it. */
  pieces = /** @type {(Piece & { lost: number })[]} */ ([]);
  /** Index that the next piece should have. */
  next = 0;
  words = 0;
  lost = 0;
  /** Pieces that came again or too late for their place. */
  repeated = 0;
  isRunning = false;

  /** @param {number} id */
  constructor(id) {
    this.id = id;
  }

  /** @param {Piece} piece */
  add(piece) {
    const lost = piece.index - this.next;
    if (lost < 0) {
      this.repeated += 1;
      return;
    }

    this.pieces.push({ ...piece, lost });
    this.next = piece.index + 1;
    this.lost += lost;
    this.words += piece.done ? 0 : 1;
    this.isRunning = !piece.done;
  }
}
