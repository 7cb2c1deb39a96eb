/** `fetch` of unit tests: event streams that the test writes, and recorded POST requests. */

type Frame = Record<string, unknown>;

export class FakeStream {
  readonly url: string;
  readonly signal: AbortSignal | null | undefined;
  private readonly chunks: (Uint8Array | undefined)[] = [];
  private wake: (() => void) | undefined;

  constructor(url: string, signal: AbortSignal | null | undefined) {
    this.url = url;
    this.signal = signal;
  }

  /** Delivers bytes, or ends the stream. */
  write(chunk?: Uint8Array): void {
    this.chunks.push(chunk);
    this.wake?.();
  }

  /** Delivers each frame as one event. */
  emit(...frames: Frame[]): void {
    this.write(Buffer.from(frames.map((frame) => `data: ${JSON.stringify(frame)}\n\n`).join('')));
  }

  async read(): Promise<{ done: boolean; value: Uint8Array | undefined }> {
    if (!this.chunks.length) await new Promise<void>((resolve) => (this.wake = resolve));
    const value = this.chunks.shift();
    return { done: !value, value };
  }
}

export const network = {
  /** Whether requests for a stream succeed. */
  hasStreams: false,
  streams: [] as FakeStream[],
  posts: [] as { url: string; first: number; frames: Frame[]; close?: number; keepalive: boolean | undefined }[],
  /** Statuses of the next POST requests; 0 for no response. Others get 200. */
  statuses: [] as number[],
  reset(): void {
    Object.assign(network, { hasStreams: false, streams: [], posts: [], statuses: [] });
  },
};

function respond(url: string, { body, signal, keepalive }: RequestInit): Promise<object> {
  if (typeof body === 'string') {
    network.posts.push({ url, keepalive, ...(JSON.parse(body) as { first: number; frames: Frame[] }) });
    const status = network.statuses.shift() ?? 200;
    if (status) return Promise.resolve({ status, text: () => Promise.resolve('') });
    return new Promise((_, reject) => {
      signal?.addEventListener('abort', reject);
    });
  }
  if (!network.hasStreams) return Promise.reject(new Error('refused'));
  const stream = new FakeStream(url, signal);
  network.streams.push(stream);
  return Promise.resolve({ status: 200, body: { getReader: () => stream } });
}

export const fakeFetch = respond as typeof fetch;
