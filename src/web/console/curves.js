/** Rates of pushes as small curves. */
import { h, plain, svg } from './dom.js';
import { count, duration, listed, rate } from './format.js';
import { total } from './pushes.js';

/** @typedef {import('./bodies.js').PushCounts} PushCounts */
/** @typedef {import('./bodies.js').PushStats} PushStats */

/** Height of a curve in its own units. Its width is one unit for each interval. */
const HEIGHT = 32;

/** @type {{ title: string, results: (keyof PushCounts)[], level: string }[]} */
const CURVES = [
  { title: 'Delivered', results: ['delivered'], level: 'good' },
  { title: 'Nobody online', results: ['offline'], level: 'plain' },
  { title: 'Missed by clients', results: ['missed'], level: 'warn' },
  { title: 'Failed', results: ['failed', 'unavailable'], level: 'bad' },
];

/**
 * Tiles for a description list, one for each kind of result.
 *
 * @param {PushStats | null} stats `null` while they are not known
 */
export function curves(stats) {
  return CURVES.map(({ title, results, level }) => {
    if (stats === null) {
      return h('div', {}, h('dt', {}, title), h('dd', {}, '–'));
    }

    const { intervals, interval_ms: length } = stats;
    // The last interval is not over, so its rate would look like a drop.
    const rates = intervals.slice(0, -1).map((one) => (1000 * results.reduce((sum, of) => sum + one[of], 0)) / length);
    const sum = total(stats, results);
    const peak = Math.max(...rates);

    return h(
      'div',
      { class: sum > 0 && level },
      h('dt', {}, title),
      h('dd', {}, rate(rates.at(-1) ?? 0)),
      h('dd', {}, curve(rates, `${title}: at most ${rate(peak)}`)),
      h('dd', { class: 'hint' }, `${count(sum, 'push', 'pushes')} in ${duration(intervals.length * length)}`),
    );
  });
}

/**
 * Curve from zero to its own peak.
 *
 * @param {number[]} values
 * @param {string} label
 */
function curve(values, label) {
  const peak = Math.max(...values) || 1;
  const right = values.length - 1;
  const points = values.map((value, at) => `${at},${(HEIGHT * (1 - value / peak)).toFixed(1)}`).join(' ');
  const title = svg('title', {});
  title.textContent = label;

  return svg(
    'svg',
    {
      class: 'curve',
      role: 'img',
      'aria-label': label,
      viewBox: `0 0 ${right} ${HEIGHT}`,
      preserveAspectRatio: 'none',
    },
    title,
    svg('polygon', { points: `0,${HEIGHT} ${points} ${right},${HEIGHT}` }),
    svg('polyline', { points }),
  );
}

/**
 * Sentence about the pushes that the curves lack, or `null`. Each process counts its own.
 *
 * @param {PushStats} stats
 * @param {import('./losses.js').Loss[]} losses
 */
export function missingCounts({ unknown, intervals, interval_ms: length }, losses) {
  const recent = losses.filter(({ at }) => Date.now() - Date.parse(at) < intervals.length * length);
  const names = new Set([...unknown, ...recent.map(({ gateway }) => `gateway ${gateway}`)]);
  return names.size === 0 ? null : `These counts lack the pushes that services sent to ${listed([...names].map(plain))}.`;
}
