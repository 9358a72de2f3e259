/** Helpers for the tests of nodes with other data, and of copied data directories. */
import { cpSync } from 'node:fs';
import { expect } from 'vitest';
import { get, type Settings, useBrokers } from '../e2e/broker.js';
import { attempt, connackCode, connect } from '../e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';

const USE_ANOTHER_SERVER = 0x9c;

const session = (tag: string) => ({ version: 5, clientId: `device-${tag}`, clean: false, expiry: 3_600 });

/** Stores a retained message, and a session with one queued message. */
export async function store({ broker }: ClusterHost, tag: string): Promise<void> {
  const device = await connect(broker, session(tag));
  await device.subscribe(`queue/${tag}`, { qos: 1 });
  await device.disconnect();
  const sender = await connect(broker, { version: 5 });
  await sender.publish(`queue/${tag}`, 'queued', { qos: 1 });
  await sender.publish(`retained/${tag}`, tag, { qos: 1, retain: true });
  await sender.disconnect();
}

/** Checks that a node serves the retained messages of exactly these tags. */
export async function expectRetained({ broker }: ClusterHost, ...tags: string[]): Promise<void> {
  const reader = await connect(broker, { version: 5 });
  await reader.subscribe('retained/#');
  expect((await reader.receiveTexts(tags.length)).sort()).toEqual(tags.sort());
  await reader.expectNoMoreRetained();
  await reader.disconnect();
}

export async function expectQueued({ broker }: ClusterHost, tag: string): Promise<void> {
  const device = await connect(broker, session(tag));
  await device.receive({ payload: 'queued' });
  await device.disconnect();
}

/** Starts a node that has run before, and does not wait for it to become ready. */
export function launchUnready({ broker }: ClusterHost): void {
  broker.launch().catch(() => undefined);
}

/** Starts a node on a copy of the data directory `from`, and does not wait for it to become ready. */
export async function startCopy(name: string, from: string, seed: ClusterHost): Promise<ClusterHost> {
  const copy = await ClusterHost.make(name, seed);
  copy.broker.prepare = to => cpSync(from, to, { recursive: true });
  copy.broker.start().catch(() => undefined);
  return copy;
}

/** Waits until a node has started, is not ready for the one `reason`, says so in its log, and refuses clients. */
export async function expectOutOfService({ broker }: ClusterHost, reason: RegExp): Promise<void> {
  await eventually(async () => {
    const { status, body } = await get(broker.metricsPort, '/readyz');
    expect(status).toBe(503);
    expect(JSON.parse(body).reasons[0]).toMatch(reason);
    expect(broker.log()).toMatch(/"level":50.*This node .*serves no clients/);
    expect(connackCode(await attempt(broker, session('refused')))).toBe(USE_ANOTHER_SERVER);
  });
}

/** Waits until the doctor of a node reports a problem that matches. */
export function expectProblem(host: ClusterHost, what: RegExp): Promise<void> {
  return eventually(async () => expect(await problemsOf(host)).toContainEqual(expect.stringMatching(what)));
}

export async function problemsOf(host: ClusterHost): Promise<string[]> {
  return (await host.findings()).filter(({ severity }) => severity === 'wrong').map(({ what }) => what);
}

export async function expectReady({ broker }: ClusterHost): Promise<void> {
  expect((await get(broker.metricsPort, '/readyz')).status).toBe(200);
}

/** Returns functions that make nodes, which are killed after each test. */
export function useHosts() {
  const brokers = useBrokers();

  async function make(name: string, seed?: ClusterHost, set: Settings = {}): Promise<ClusterHost> {
    const host = await ClusterHost.make(name, seed, set);
    brokers.push(host.broker);
    return host;
  }

  /** Starts a cluster whose first node is the only seed, and stores data under that node's name. */
  async function clusterOf(...names: string[]): Promise<ClusterHost[]> {
    const hosts: ClusterHost[] = [];
    for (const name of names) hosts.push(await make(name, hosts[0]));
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts, hosts.length < 3 ? 1 : 3);
    await store(hosts[0], names[0]);
    return hosts;
  }

  return { brokers, make, clusterOf };
}
