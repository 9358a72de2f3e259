/** Helpers for the suites that drain and restart nodes behind a load balancer. */
import { afterAll, beforeAll, expect, onTestFinished } from 'vitest';
import { get } from '../e2e/broker.js';
import { connect, cutAllClients, open, sleep } from '../e2e/client/client.js';
import type { Target } from '../e2e/client/wire.js';
import type { ClusterHost } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import { LoadBalancer } from './load-balancer.js';

const USE_ANOTHER_SERVER = 0x9c;
const HEARTBEAT_MS = 1_000;
const RECONNECT_MS = 50;

/** Puts a load balancer in front of `hosts` for the tests of the surrounding block. */
export function useLoadBalancer(hosts: readonly ClusterHost[]): LoadBalancer {
  const balancer = new LoadBalancer(hosts);
  beforeAll(() => balancer.open());
  afterAll(() => balancer.close());
  return balancer;
}

/** Waits until the load balancer sends clients to exactly the nodes `names`. */
export function expectInRotation(balancer: LoadBalancer, ...names: string[]): Promise<void> {
  return eventually(() => expect(balancer.names).toEqual(names));
}

/** Runs `shoalmq node drain` on `operator`, and checks that `host` is no longer ready and refuses clients. */
export async function drain(operator: ClusterHost, host: ClusterHost, ...flags: string[]): Promise<void> {
  const { code, stdout, stderr } = await operator.node('drain', host.name, '--rate', '50', ...flags);
  expect(code, stderr).toBe(0);
  expect(stdout).toContain(`${host.name} is drained and may be stopped`);
  const { status, body } = await get(host.broker.metricsPort, '/readyz');
  expect({ status, body }).toEqual({ status: 503, body: expect.stringContaining('drained by an operator') });
  const newcomer = await open(host.broker, { version: 5 });
  newcomer.sendConnect({});
  await newcomer.expect('connack', { reasonCode: USE_ANOTHER_SERVER });
}

/** Clean sessions that reconnect whenever they lose their connection. Each publishes to itself once a second. */
export class CleanClients {
  /** The milliseconds between each lost connection and the next SUBACK. */
  readonly absencesMs: number[] = [];
  private readonly runs: Promise<void>[];
  private isOver = false;

  constructor(target: Target, prefix: string, count: number) {
    this.runs = Array.from({ length: count }, (_, at) =>
      this.run(target, `${prefix}${at}`, at % 2 === 0 ? 5 : 4),
    );
    onTestFinished(() => this.end());
  }

  /** Cuts every connection of this test, also those of other clients. */
  async end(): Promise<void> {
    this.isOver = true;
    cutAllClients();
    await Promise.all(this.runs);
  }

  private async run(target: Target, clientId: string, version: 4 | 5): Promise<void> {
    let lostAtMs: number | undefined;
    while (!this.isOver) {
      try {
        const client = await connect(target, { version, clientId });
        // Hundreds of clients share this process, so the end of a connection is an event and is not polled.
        const { onClose } = client.wire;
        const lost = new Promise<void>(done => {
          client.wire.onClose = reason => {
            onClose(reason);
            done();
          };
        });
        await client.subscribe(`live/${clientId}`);
        client.handler = () => undefined;
        if (lostAtMs !== undefined) this.absencesMs.push(performance.now() - lostAtMs);
        if (this.isOver) return client.drop();
        const heartbeat = setInterval(() => client.post(`live/${clientId}`, 'beat'), HEARTBEAT_MS);
        await lost;
        clearInterval(heartbeat);
        lostAtMs = performance.now();
      } catch {
        await sleep(RECONNECT_MS);
      }
    }
  }
}
