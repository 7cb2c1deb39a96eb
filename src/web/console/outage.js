/**
 * Notice that the process behind the page does not answer, with the consoles of the others.
 *
 * @import { Cluster, Gateways } from './bodies.js'
 */
import { can, reachesAll, reachesCluster } from './access.js';
import { ApiError, cached, get } from './api.js';
import { fill, h } from './dom.js';
import { time } from './format.js';
import { repeat } from './live.js';

/** Time between two signs of life, and the longest wait for one. */
const ASK_MS = 2000;
const ANSWER_WITHIN_MS = 5000;

/** Time between two reads of the addresses of the other processes. */
const OTHERS_MS = 15_000;

/** Consoles that the notice offers. */
const LINKS_MAX = 6;

export const outageNotice = h('div', { class: 'notice bad outage', role: 'alert', hidden: true });

/**
 * Shows the notice while the process is silent.
 *
 * @param {AbortSignal} signal
 */
export function watchProcess(signal) {
  /** @type {string[]} */
  let others = [];
  let answeredAt = new Date().toISOString();

  void repeat(OTHERS_MS, signal, async () => {
    others = await otherConsoles(signal).catch(() => others);
  });
  void repeat(ASK_MS, signal, async () => {
    const isSilent = !(await answers(signal)) && !signal.aborted;
    outageNotice.hidden = !isSilent;
    document.body.classList.toggle('stale', isSilent);

    if (isSilent) {
      fill(outageNotice, explanation(answeredAt, others));
    } else {
      answeredAt = new Date().toISOString();
    }
  });
}

/** @param {AbortSignal} signal */
function answers(signal) {
  // A refusal of the process has a code, and that of a proxy has none.
  return get('v1/access', AbortSignal.any([signal, AbortSignal.timeout(ANSWER_WITHIN_MS)])).then(
    () => true,
    (error) => error instanceof ApiError && error.status !== 0 && error.code !== '',
  );
}

/**
 * @param {string} answeredAt
 * @param {string[]} others
 */
function explanation(answeredAt, others) {
  const links = others.map((href) => h('li', {}, h('a', { href: href + location.hash }, new URL(href).host)));
  return [
    h('p', {}, h('strong', {}, 'The process behind this page does not answer.')),
    h('p', {}, 'The page shows what it knew at ', time(answeredAt), '. Open the console of another process.'),
    links.length > 0 && h('ul', {}, links),
  ];
}

/**
 * Addresses of the consoles of our gateways and of the nodes, as far as the key may read them.
 *
 * @param {AbortSignal} signal
 */
async function otherConsoles(signal) {
  if (!can('read') || !reachesCluster()) {
    return [];
  }

  const { members } = /** @type {Cluster} */ (await get('v1/cluster', signal));
  const list = reachesAll() ? /** @type {Gateways} */ ((await cached('v1/gateways?all_apps=true', signal)).body) : null;
  const urls = [...(list?.gateways ?? []), ...members].flatMap(({ api }) => (api ? (urlOf(api) ?? []) : []));

  // A host of `serve` has two APIs, which end together.
  const byHost = Map.groupBy(urls, ({ hostname }) => hostname);
  const isLocal = byHost.size === 1;
  const chosen = isLocal ? urls : [...byHost.values()].flatMap(([first]) => first ?? []);
  const others = chosen.filter(({ host }) => host !== location.host);
  return others.slice(0, LINKS_MAX).map(({ origin }) => `${origin}/`);
}

/** @param {string} api */
function urlOf(api) {
  const url = URL.parse(api.includes('://') ? api : `http://${api}`);
  return url && ['http:', 'https:'].includes(url.protocol) ? url : null;
}
