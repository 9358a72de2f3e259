/** Sends HTTP requests to the administration port of a test's broker. */
import { request } from 'node:http';
import { text } from 'node:stream/consumers';
import { type AdminPort, streamAdmin } from '../../../src/admin/api/io/client.js';
import { announcedUrl, readToken, tokenFile } from '../../../src/admin/api/io/token.js';
import { type Broker, runCli } from './broker.js';

export interface Response {
  readonly status: number;
  readonly headers: Record<string, string | string[] | undefined>;
  /** The parsed JSON, or undefined for any other response. A stream is not read. */
  // biome-ignore lint/suspicious/noExplicitAny: tests look into responses of all shapes
  readonly body: any;
}

export class ApiClient {
  private readonly broker: Broker;
  private readonly headers: Record<string, string> | undefined;

  /** Without `headers`, requests carry the node's token. */
  constructor(broker: Broker, headers?: Record<string, string>) {
    this.broker = broker;
    this.headers = headers;
  }

  private get dataDir(): string {
    return String(this.broker.settings()['node.dataDir']);
  }

  get url(): string {
    return announcedUrl(this.dataDir)!;
  }

  get port(): AdminPort {
    return { url: this.url, token: readToken(tokenFile(this.dataDir)) };
  }

  /** Returns a client with the same key, or the token, for another node. */
  at(broker: Broker): ApiClient {
    return new ApiClient(broker, this.headers);
  }

  withKey(key: string): ApiClient {
    return new ApiClient(this.broker, { Authorization: `Basic ${Buffer.from(key).toString('base64')}` });
  }

  /** Creates a key, and returns a client that uses it. */
  async newKey(name: string, role: string, tenant?: string): Promise<ApiClient> {
    const { body } = await this.send('POST /api/v1/keys', { name, role, tenant });
    return this.withKey(`${name}:${body.secret}`);
  }

  /** Sends a request such as `GET /api/v1/keys`. */
  send(line: string, body?: unknown, conditions?: Record<string, string>): Promise<Response> {
    const [method, path] = line.split(' ');
    const sent = JSON.stringify(body) ?? '';
    const own = this.headers ?? { Authorization: `Bearer ${readToken(tokenFile(this.dataDir))}` };
    const headers = { ...own, ...conditions, 'Content-Length': Buffer.byteLength(sent) };
    return new Promise((resolve, reject) => {
      const outgoing = request(this.url, { method, path, headers, agent: false }, async response => {
        const isJson = response.headers['content-type']?.startsWith('application/json');
        const parsed = isJson ? JSON.parse(await text(response)) : undefined;
        resolve({ status: response.statusCode!, headers: response.headers, body: parsed });
        response.destroy();
      });
      outgoing.on('error', reject).end(sent);
    });
  }

  /** Opens a stream, such as that of a trace. */
  stream<T>(path: string): AsyncIterator<T> {
    return streamAdmin<T>(this.port, 'GET', path)[Symbol.asyncIterator]();
  }

  async status(line: string, body?: unknown): Promise<number> {
    return (await this.send(line, body)).status;
  }

  /** Runs `shoalmq` against the node. */
  run(...args: string[]) {
    return runCli([...args, '--set', `node.dataDir=${this.dataDir}`]);
  }
}
