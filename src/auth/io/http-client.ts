import http from 'node:http';
import https from 'node:https';
import { ShoalError } from '../../base/errors.js';
import { readPem, withHome } from '../../base/io/written-file.js';
import type { Closable } from '../../base/scope.js';
import { UnavailableError } from '../../plugin/plugin.js';
import { Semaphore } from '../semaphore.js';

export interface HttpRequest {
  readonly method: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string | undefined;
}

export interface HttpResponse {
  readonly status: number;
  readonly contentType: string;
  readonly text: string;
}

export interface HttpLimits {
  readonly timeoutMs: number;
  readonly connectionsMax: number;
  readonly queueMax: number;
}

const RESPONSE_BYTES_MAX = 256 * 1024;
const IDLE_MS = 30_000;
const DECODER = new TextDecoder();

/** Reads the `caFile` of a link. @throws ShoalError SHOAL_AUTH_FILE. */
export async function readAuthorities(caFile: string | undefined): Promise<Buffer | undefined> {
  try {
    return caFile === undefined ? undefined : await readPem(withHome(caFile));
  } catch (cause) {
    throw new ShoalError('SHOAL_AUTH_FILE', `cannot read ${caFile}: ${(cause as Error).message}`, { cause });
  }
}

/** Sends requests to one server over a pool of connections. It follows no redirect. */
export class HttpClient implements Closable {
  private readonly origin: URL;
  private readonly limits: HttpLimits;
  private readonly protocol: typeof http | typeof https;
  private readonly agent: http.Agent;
  private readonly turns: Semaphore;
  private isClosed = false;

  constructor(origin: URL, limits: HttpLimits, ca?: Buffer) {
    this.origin = origin;
    this.limits = limits;
    this.protocol = origin.protocol === 'https:' ? https : http;
    const { connectionsMax: maxSockets, queueMax } = limits;
    this.agent = new this.protocol.Agent({
      keepAlive: true,
      maxSockets,
      maxFreeSockets: maxSockets,
      timeout: IDLE_MS,
      ...(ca && { ca }),
    });
    this.turns = new Semaphore(maxSockets, queueMax);
  }

  /** The time-out includes the wait for a free connection. @throws UnavailableError. */
  async send(request: HttpRequest): Promise<HttpResponse> {
    const { timeoutMs, queueMax } = this.limits;
    const turn = this.turns.enter();
    if (turn === undefined) throw new UnavailableError(`${queueMax} requests wait for the server already`);
    const deadline = new AbortController();
    const timer = setTimeout(() => deadline.abort(), timeoutMs);
    try {
      // The requests ahead have earlier deadlines, so this wait ends in time.
      await turn;
      for (;;) {
        if (deadline.signal.aborted || this.isClosed) throw new UnavailableError('the request is given up');
        const response = await this.attempt(request, deadline.signal);
        if (response !== undefined) return response;
      }
    } catch (error) {
      if (deadline.signal.aborted)
        throw new UnavailableError(`the server has not answered within ${timeoutMs} ms`);
      if (error instanceof UnavailableError) throw error;
      // Only the code is kept, because a message may quote the request.
      throw new UnavailableError(`the request has failed with ${(error as NodeJS.ErrnoException).code}`);
    } finally {
      clearTimeout(timer);
      this.turns.leave();
    }
  }

  /** Resolves to undefined if the server had closed the pooled connection, so that the request must be repeated. */
  private attempt({ body, ...request }: HttpRequest, signal: AbortSignal): Promise<HttpResponse | undefined> {
    return new Promise((resolve, reject) => {
      const sent = this.protocol.request(this.origin, { ...request, agent: this.agent, signal }, response =>
        resolve(read(response)),
      );
      sent.on('error', (error: NodeJS.ErrnoException) => {
        if (sent.reusedSocket && (error.code === 'ECONNRESET' || error.code === 'EPIPE')) resolve(undefined);
        else reject(error);
      });
      sent.end(body);
    });
  }

  close(): void {
    this.isClosed = true;
    this.agent.destroy();
  }
}

async function read(response: http.IncomingMessage): Promise<HttpResponse> {
  const pieces: Buffer[] = [];
  let bytes = 0;
  for await (const piece of response as AsyncIterable<Buffer>) {
    bytes += piece.length;
    if (bytes > RESPONSE_BYTES_MAX)
      throw new UnavailableError(`the answer has more than ${RESPONSE_BYTES_MAX} bytes`);
    pieces.push(piece);
  }
  const contentType = response.headers['content-type'] ?? '';
  // The decoder drops a byte-order mark, which servers on .NET send.
  return { status: response.statusCode!, contentType, text: DECODER.decode(Buffer.concat(pieces)) };
}
