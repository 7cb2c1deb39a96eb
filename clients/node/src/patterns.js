/** Patterns in which `*` matches any text. A parsed pattern is the texts between its stars. */

/**
 * Parses the pattern of a rule, in which `\*` is a literal star, and `\\` a backslash.
 * @param {string} pattern
 */
export function parsePattern(pattern) {
  const pieces = [''];
  for (const [token, escaped] of pattern.matchAll(/\\([*\\])|./gs)) {
    if (token === '*') pieces.push('');
    else pieces[pieces.length - 1] += escaped ?? token;
  }
  return pieces;
}

/**
 * @param {readonly string[][]} patterns
 * @param {string} name
 */
export function matchesAny(patterns, name) {
  return patterns.some((pieces) => {
    const first = pieces[0] ?? '';
    const last = pieces.at(-1) ?? '';
    if (pieces.length === 1) return name === first;

    let at = first.length;
    for (let index = 1; index < pieces.length - 1; index++) {
      const piece = pieces[index] ?? '';
      at = name.indexOf(piece, at);
      if (at < 0) return false;
      at += piece.length;
    }

    return at + last.length <= name.length && name.startsWith(first) && name.endsWith(last);
  });
}
