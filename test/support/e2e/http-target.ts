import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders, type RequestListener, type Server } from 'node:http';
import { createServer as createSecureServer, type ServerOptions } from 'node:https';
import { buffer } from 'node:stream/consumers';
import type { SinkRecord } from '../../../src/integrations/connector/sink-record.js';
import { freePort } from './broker.js';

/** A real server to which a sink can write. Each bridge gets a place of its own there, which has the bridge's name. */
export interface SinkTarget {
  /** Starts the server, or starts it again with its data and its port. */
  start(): Promise<void>;
  kill(): Promise<void>;
  remove(): Promise<void>;
  /** Returns the settings of a bridge, without its topics. */
  settings(name: string): object;
  /** Returns the records in the order in which they were stored, at least for each topic. */
  read(name: string): Promise<SinkRecord[]>;
}

/** Stores what it is posted. It refuses a body above 1 MiB, as nginx does by default. */
export class HttpServer implements SinkTarget {
  port = 0;
  connectionCount = 0;
  /** Returns another status than 200 for a request that is to be refused. */
  statusOf: (
    records: readonly SinkRecord[],
    headers: IncomingHttpHeaders,
    path: string,
  ) => number | Promise<number> = () => 200;
  private readonly tls: ServerOptions | undefined;
  private readonly stored = new Map<string, SinkRecord[]>();
  private server: Server | undefined;

  constructor(tls?: ServerOptions) {
    this.tls = tls;
  }

  async start(): Promise<void> {
    this.port ||= await freePort();
    this.server = this.tls ? createSecureServer(this.tls, this.onRequest) : createServer(this.onRequest);
    this.server.on('connection', () => this.connectionCount++);
    await once(this.server.listen(this.port, '127.0.0.1'), 'listening');
  }

  async kill(): Promise<void> {
    this.server?.close().closeAllConnections();
  }

  remove(): Promise<void> {
    return this.kill();
  }

  settings(name: string): object {
    return { url: `http${this.tls ? 's' : ''}://127.0.0.1:${this.port}/${name}` };
  }

  async read(name: string): Promise<SinkRecord[]> {
    return this.stored.get(`/${name}`) ?? [];
  }

  private readonly onRequest: RequestListener = async (request, response) => {
    const body = await buffer(request).catch(() => undefined);
    if (body === undefined) return;
    const posted: (Omit<SinkRecord, 'payload'> & { payload: string; encoding: string })[] = JSON.parse(
      `${body}`,
    );
    const records = posted.map(({ payload, encoding, ...rest }) => {
      return { ...rest, payload: Buffer.from(payload, encoding === 'plain' ? 'utf8' : 'base64') };
    });
    const status = body.length > 2 ** 20 ? 413 : await this.statusOf(records, request.headers, request.url!);
    if (!this.stored.has(request.url!)) this.stored.set(request.url!, []);
    if (status === 200) this.stored.get(request.url!)!.push(...records);
    response.writeHead(status).end();
  };
}
