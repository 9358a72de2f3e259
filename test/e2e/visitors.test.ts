/**
 * Every port of a node meets other people's programs: first whole samples and real programs, and then generated streams that
 * are cut, delayed and mutated. Connected clients must notice nothing, and the node must log no error.
 *
 * A failure names its seed. `npm run fuzz -- visitors` plays ten times as many streams, from new seeds.
 */
import { execFile } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { freePort, get, STOPPED } from '../support/e2e/broker.js';
import { connect, cutAllClients, type TestClient, unique } from '../support/e2e/client/client.js';
import { encodeFrame, OPCODE } from '../support/e2e/client/web-wire.js';
import { TRANSPORTS } from '../support/e2e/client/wire.js';
import { ClusterHost } from '../support/e2e/cluster-host.js';
import { mutated, pieces } from '../support/e2e/visitors/mutations.js';
import {
  OTHER_PROTOCOLS,
  PROXY_HEADERS,
  REQUESTS,
  SESSIONS,
  UPGRADE,
} from '../support/e2e/visitors/samples.js';
import { portsOf, type Visit, visit } from '../support/e2e/visitors/visit.js';
import { lacksProc, lacksProgram } from '../support/requirements.js';
import { cases, randomFor } from '../support/seed.js';
import type { SeededRandom } from '../support/sim/random.js';

const SAMPLES = Object.values({ ...REQUESTS, ...OTHER_PROTOCOLS, ...SESSIONS });
/** The API's port admits 64 connections. */
const AT_ONCE = 50;

/** The layers that a port expects around its protocol. */
interface Layers {
  readonly isProxied?: boolean;
  readonly isSecure?: boolean;
  readonly isWeb?: boolean;
}

const JAVA_CLIENT = `
import java.net.URI;
import java.net.http.*;
import java.time.Duration;

void main(String[] urls) {
  var client = HttpClient.newHttpClient();
  for (var url : urls) {
    var request = HttpRequest.newBuilder(URI.create(url)).timeout(Duration.ofSeconds(2));
    for (var one : new HttpRequest[] { request.build(), request.POST(HttpRequest.BodyPublishers.ofString("{}")).build() })
      try {
        IO.println(client.send(one, HttpResponse.BodyHandlers.discarding()).statusCode());
      } catch (Exception error) {
        IO.println(error);
      }
  }
}`;

const run = (program: string, args: readonly string[]) =>
  new Promise<string>(done => execFile(program, args, (_, stdout) => done(stdout)));

describe.skipIf(lacksProc())("a node whose ports meet other people's programs", () => {
  const listeners = new Map<number, Layers>();
  const bystanders: TestClient[] = [];
  const topic = unique('bystanders');
  let host: ClusterHost;
  let ports: number[];

  beforeAll(async () => {
    const set = { 'log.level': 'warn', 'threads.mqtt': 1, 'queues.crew.filter': 'visit/a' };
    host = await ClusterHost.make('visited', undefined, set, {}, TRANSPORTS);
    const { broker } = host;
    const proxied = await Promise.all(TRANSPORTS.map(() => freePort()));
    const layersOf = (kind: string) => ({ isSecure: /^(tls|wss)$/.test(kind), isWeb: kind.startsWith('ws') });
    broker.prepare = () => {
      const { certFile, keyFile } = broker.certificates;
      const keys = TRANSPORTS.flatMap((kind, at) => {
        const files = layersOf(kind).isSecure && { certFile, keyFile };
        const settings = { kind, host: '127.0.0.1', port: proxied[at], proxyProtocol: true, ...files };
        return Object.entries(settings).map(([key, value]) => [`listeners.proxied-${kind}.${key}`, value]);
      });
      broker.changed = Object.fromEntries(keys);
    };
    await broker.start();
    for (const [at, transport] of TRANSPORTS.entries()) {
      listeners.set(broker.ports[transport]!, layersOf(transport));
      listeners.set(proxied[at]!, { ...layersOf(transport), isProxied: true });
      bystanders.push(await connect(broker, { transport, version: 5 }));
      await bystanders[at]!.subscribe(topic, { qos: 1 });
    }
    ports = portsOf(broker.process!.pid!);
    // The others are those of the API, the metrics, gossip, RPC and the links of three threads.
    expect(ports.length).toBeGreaterThanOrEqual(listeners.size + 7);
  });

  afterAll(async () => {
    cutAllClients();
    const exit = await host.broker.stop();
    host.broker.removeFiles();
    expect(exit).toEqual(STOPPED);
  });

  async function expectUnharmed(): Promise<void> {
    expect(host.broker.log()).not.toMatch(/"level":[56]0/);
    const payload = unique('round');
    await bystanders[0]!.publish(topic, payload, { qos: 1 });
    for (const bystander of bystanders) await bystander.receive({ payload });
    expect((await get(host.broker.metricsPort, '/healthz')).status).toBe(200);
    expect(host.broker.log()).not.toMatch(/"level":[56]0/);
  }

  async function play(visits: Visit[]): Promise<void> {
    while (visits.length > 0) {
      await Promise.all(visits.splice(0, AT_ONCE).map(visit));
      await expectUnharmed();
    }
  }

  /** Returns a stream that mostly has the layers of its port, so that its mutations reach the innermost parser too. */
  function generated(random: SeededRandom): Visit {
    const port = random.pick(random.chance(0.4) ? [...listeners.keys()] : ports);
    const layers = listeners.get(port);
    const has = (layer: keyof Layers) => (layers?.[layer] === true) !== random.chance(0.1);
    const perhaps = (chance: number, bytes: Buffer) =>
      random.chance(chance) ? mutated(bytes, random) : bytes;
    const isSession = layers !== undefined && random.chance(0.6);
    let bytes = perhaps(0.8, random.pick(isSession ? Object.values(SESSIONS) : SAMPLES));
    if (has('isWeb') && isSession) {
      const parts = pieces(bytes, random);
      const frames = parts.flatMap((part, at) => [
        encodeFrame(at === 0 ? OPCODE.binary : OPCODE.continuation, part, at === parts.length - 1),
        encodeFrame(OPCODE.ping, part.subarray(0, 4)),
      ]);
      bytes = Buffer.concat([UPGRADE, perhaps(0.4, Buffer.concat(frames))]);
    }
    return {
      port,
      proxyHeader: has('isProxied') ? perhaps(0.2, random.pick(PROXY_HEADERS)) : undefined,
      isSecure: has('isSecure'),
      pieces: pieces(bytes, random),
      ending: random.pick(['end', 'end', 'destroy', 'reset'] as const),
    };
  }

  it('survives each sample, whose body follows its headers', async () => {
    const visits = SAMPLES.flatMap(bytes => {
      const body = bytes.indexOf('\r\n\r\n') + 4;
      return ports.map(port => {
        const { isProxied, isSecure } = listeners.get(port) ?? {};
        const proxyHeader = isProxied ? PROXY_HEADERS[0] : undefined;
        return { port, proxyHeader, isSecure, pieces: [bytes.subarray(0, body), bytes.subarray(body)] };
      });
    });
    await play(visits);
  });

  it('survives TLS, plain text and PROXY headers where they do not belong', async () => {
    const visits = [undefined, ...PROXY_HEADERS].flatMap(proxyHeader =>
      ports.flatMap(port =>
        [true, false].map(isSecure => ({ port, proxyHeader, isSecure, pieces: [UPGRADE] })),
      ),
    );
    await play(visits);
  });

  it.skipIf(lacksProgram('curl'))('survives curl', async () => {
    const urls = (scheme: string) => ports.map(port => `${scheme}://127.0.0.1:${port}/mqtt`);
    const common = [
      '--silent',
      '--insecure',
      '--noproxy',
      '*',
      '--parallel',
      '--parallel-immediate',
      '--max-time',
      '1',
    ];
    const variants = [['--http1.0'], ['--http2'], ['--http2-prior-knowledge'], ['--haproxy-protocol']];
    const answers = await Promise.all(
      variants.map(flags =>
        run('curl', [...common, ...flags, '--json', '{}', ...urls('http'), ...urls('https')]),
      ),
    );
    expect(answers.join()).toContain('This port speaks MQTT');
    await expectUnharmed();
  });

  it.skipIf(lacksProgram('java', 'javac'))("survives Java's HttpClient", { tags: 'long' }, async () => {
    const folder = mkdtempSync(join(tmpdir(), 'shoalmq-java-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    writeFileSync(join(folder, 'Visitor.java'), JAVA_CLIENT);
    const urls = ports.map(port => `http://127.0.0.1:${port}/mqtt`);
    expect(await run('java', [join(folder, 'Visitor.java'), ...urls])).toContain('426');
    await expectUnharmed();
  });

  it('survives streams that are cut, delayed and mutated', async () => {
    const random = randomFor('visitors');
    await play(Array.from({ length: cases(1000) }, () => generated(random)));
  });

  it('survives such datagrams at the port of gossip', async () => {
    const random = randomFor('datagrams');
    const socket = createSocket('udp4');
    onTestFinished(() => new Promise<void>(closed => socket.close(closed)));
    for (let left = cases(500); left > 0; left--) {
      const bytes = mutated(random.pick(SAMPLES), random).subarray(0, 1400);
      await new Promise(sent => socket.send(bytes, host.clusterPort, '127.0.0.1', sent));
    }
    await expectUnharmed();
  });
});
