import http from 'node:http';
import https from 'node:https';
import { sharedLookup } from '../../../common/base/io/host-lookup.js';
import type { Closable } from '../../../common/base/scope.js';
import { UnavailableError } from '../../../common/plugin/plugin.js';
import { IDLE_MS, RESPONSE_BYTES_MAX, type RequestLimits, RequestQueue } from './request-queue.js';
import { ServerError } from './server-failures.js';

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

const NO_CONNECTION = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|E(HOST|NET)UNREACH)$/;
const DECODER = new TextDecoder();

/** Sends requests to one server over a pool of connections. It follows no redirect. */
export class HttpClient implements Closable {
  private readonly origin: URL;
  private readonly protocol: typeof http | typeof https;
  private readonly agent: http.Agent;
  private readonly queue: RequestQueue;

  constructor(origin: URL, limits: RequestLimits, ca?: Buffer) {
    this.origin = origin;
    this.protocol = origin.protocol === 'https:' ? https : http;
    const { connectionsMax: maxSockets } = limits;
    this.agent = new this.protocol.Agent({
      keepAlive: true,
      maxSockets,
      maxFreeSockets: maxSockets,
      timeout: IDLE_MS,
      lookup: sharedLookup,
      ...(ca && { ca }),
    });
    this.queue = new RequestQueue(origin.hostname, limits);
  }

  /** @throws UnavailableError. */
  send(request: HttpRequest): Promise<HttpResponse> {
    return this.queue.send(deadline => this.attempt(request, deadline), describe);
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
    this.queue.close();
    this.agent.destroy();
  }
}

/** Only the code is kept, because a message may quote the request. */
function describe(error: unknown): ServerError {
  const { code = '' } = error as NodeJS.ErrnoException;
  return new ServerError(
    NO_CONNECTION.test(code) ? 'unreachable' : 'outage',
    `the request has failed with ${code}`,
  );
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
