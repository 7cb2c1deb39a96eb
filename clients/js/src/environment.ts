/** URLs, and events of the browser. */

const VISIBILITY = 'visibilitychange';

/** Events after which the network may have changed, or the page may have been frozen. */
const EVENTS = [VISIBILITY, 'online', 'offline', 'pageshow', 'freeze', 'resume'];

/** Calls `wake` at these events, except at a freeze. Returns a function that ends this. */
export function onWake(wake: (wasFrozen: boolean) => void): () => void {
  const scope = globalThis as unknown as Partial<Window>;
  let isFrozen = false;
  const listener = ({ type }: Event): void => {
    // A page that is hidden now may freeze soon. Until then it needs its connection as before.
    if (type === VISIBILITY && scope.document?.hidden) return;

    const wasFrozen = isFrozen;
    isFrozen = type === 'freeze';
    if (!isFrozen) wake(wasFrozen);
  };
  const change = (method: 'addEventListener' | 'removeEventListener'): void => {
    // Some events belong to the document, and reach the window only in the capture phase.
    for (const event of EVENTS) scope[method]?.(event, listener, true);
  };

  change('addEventListener');
  return () => {
    change('removeEventListener');
  };
}

/** Calls `leave` when the page goes away, after the present listeners. Returns the end of this. */
export function onPageHide(leave: () => void): () => void {
  const scope = globalThis as unknown as Partial<Window>;
  scope.addEventListener?.('pagehide', leave);
  return () => scope.removeEventListener?.('pagehide', leave);
}

/**
 * Returns the WebSocket URL of a gateway. The path `/ws` is added if there is none. Outside of a
 * web page a relative URL stays as it is, so that a server can render without connecting.
 */
export function checkUrl(given: string): string {
  const { location } = globalThis as unknown as Partial<Window>;
  if (isRelative(given) && !location) return given;

  const url = isRelative(given) ? new URL(given, location?.href).href : given;
  const [, host, path = '', query = ''] = /^(?:ws|http)(s?:\/\/[^/?#]+)([^?#]*)(\?[^#]*)?$/i.exec(url) ?? [];
  if (!host || /[?&](user|token|device|topics)=/.test(query)) {
    // The message does not show the URL, because that may have a token.
    throw new TypeError('not a gateway URL, or with user, token, device or topics in it');
  }

  return `ws${host}${path.length > 1 ? path : '/ws'}${query}`;
}

/** Returns the URL to connect to, which can't be relative any more. */
export function resolveUrl(given: string): string {
  const url = checkUrl(given);
  if (isRelative(url)) throw new TypeError('a relative gateway URL needs a web page');
  return url;
}

function isRelative(url: string): boolean {
  return /^\.{0,2}\//.test(url);
}

/** Returns the parameter `app` of the URLs, with its name. */
export function appOf([url = '']: readonly string[]): string | undefined {
  return /[?&](app=[^&]*)/.exec(url)?.[1];
}

/** Adds the parameters of `own` to the URL of another gateway, except those that it has itself. */
export function withQuery(hint: string, own: string): string {
  // Besides the names of its parameters, this has only the start of the URL and empty texts.
  const names = hint.split(/=[^&]*|[?&]/);

  for (const pair of /\?(.*)/.exec(own)?.[1]?.split('&') ?? []) {
    if (!names.includes(pair.split('=')[0] ?? '')) hint += (hint.includes('?') ? '&' : '?') + pair;
  }
  return hint;
}
