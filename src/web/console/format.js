/** Numbers, times and messages as text. */
import { withoutErrno } from './api.js';
import { h, plain } from './dom.js';

const NUMBER = new Intl.NumberFormat('en');
const RATE = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });
const LIST = new Intl.ListFormat('en-GB');
const TIME = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit', second: '2-digit' });
const DAY = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short', year: 'numeric' });

/** @param {number | null | undefined} value */
export function number(value) {
  return value === null || value === undefined ? '–' : NUMBER.format(value);
}

/**
 * Number with its noun: `1 gateway`, `2 gateways`.
 *
 * @param {number} value
 * @param {string} noun
 * @param {string} [plural]
 */
export function count(value, noun, plural = `${noun}s`) {
  return `${number(value)} ${value === 1 ? noun : plural}`;
}

/** @param {number} perSecond */
export function rate(perSecond) {
  return `${RATE.format(perSecond < 100 ? perSecond : Math.round(perSecond))}/s`;
}

/**
 * The first of some names: `a, b, c and 2 more`.
 *
 * @param {string[]} names
 */
export function listed(names, most = 4) {
  return LIST.format(names.length > most ? [...names.slice(0, most - 1), `${names.length - most + 1} more`] : names);
}

/**
 * Message of a process as a sentence.
 *
 * @param {string} message
 */
export function sentence(message) {
  const text = plain(withoutErrno(message))
    .replace(/`([^`]+)`/g, '“$1”')
    .replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());
  return /[^.!?]$/.test(text) ? `${text}.` : text;
}

/** @param {number} ms */
export function duration(ms) {
  const seconds = ms / 1000;
  if (seconds < 10) {
    return `${Math.max(0, seconds).toFixed(1)} s`;
  }

  /** @type {[number, string][]} */
  const units = [
    [86_400, 'd'],
    [3_600, 'h'],
    [60, 'min'],
  ];
  const [length, unit] = units.find(([length]) => seconds >= 2 * length) ?? [1, 's'];
  return `${NUMBER.format(Math.floor(seconds / length))} ${unit}`;
}

/** @param {number} bytes */
export function size(bytes) {
  if (bytes < 10 * 2 ** 20) {
    return `${NUMBER.format(Math.round(bytes / 2 ** 10))} KiB`;
  }
  return `${NUMBER.format(Math.round(bytes / 2 ** 20))} MiB`;
}

/**
 * Time of day, with the day unless it is today.
 *
 * @param {string | null | undefined} at
 */
export function time(at) {
  const date = new Date(at ?? NaN);
  if (Number.isNaN(date.getTime())) {
    return h('span', {}, '–');
  }

  const today = DAY.format(date) === DAY.format(new Date());
  const text = today ? TIME.format(date) : `${DAY.format(date)}, ${TIME.format(date)}`;
  return h('time', { datetime: date.toISOString(), title: date.toISOString() }, text);
}

/**
 * Time since a moment: `4 min ago`.
 *
 * @param {string | null | undefined} at
 */
export function ago(at) {
  const passed = Date.now() - Date.parse(at ?? '');
  return Number.isNaN(passed) ? '' : `${duration(passed)} ago`;
}

/**
 * Items of a list that a person has typed, separated by commas or lines.
 *
 * @param {string} text
 */
export function separated(text) {
  return text.split(/[,\r\n]/).flatMap((item) => item.trim() || []);
}
