import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import {
  FRAME_VERSION,
  type HostList,
  MODULE,
  SOLE_THREAD,
} from '../../../../../src/common/contract/hosts.js';
import { RemoteHosts } from '../../../../../src/program/node/cluster/remote-hosts.js';
import { Cluster, type Host, halves, text } from '../../../../support/unit/cluster/overlay/cluster.js';
import { QUIET_LOG } from '../../../../support/unit/storage/kv/replicated/cluster.js';

const SOON_MS = 5_000;
const HEALED_MS = 120_000;

interface Seen {
  readonly host: Host;
  readonly remote: RemoteHosts;
  readonly lists: HostList[];
}

let cluster: Cluster;
let nodes: Seen[];

function join(name: string): Seen {
  const lists: HostList[] = [];
  let remote: RemoteHosts | undefined;
  const host = cluster.start(name, output => remote?.onAgentOutput(output));
  remote = new RemoteHosts(host.overlay.self, MODULE.MQTT, [], QUIET_LOG, list => lists.push(list));
  remote.join({
    self: host.overlay.self,
    address: `${name}.example`,
    overlay: host.overlay,
    overlayUsed: () => cluster.flush(host),
    hosts: () =>
      host.overlay
        .hosts()
        .map(({ record }) => (record.name === 'old' ? { ...record, version: '0.1.0' } : record)),
    isFirst: () => false,
    rpc: undefined as never,
    own: () => undefined,
  });
  cluster.flush(host);
  return { host, remote, lists };
}

const named = ({ remote }: Seen) => remote.list.hosts.map(({ name }) => name).sort();

beforeEach(() => {
  cluster = new Cluster();
  nodes = ['a', 'b', 'c'].map(join);
  nodes.forEach(({ remote }, at) => {
    remote.setPort(SOLE_THREAD.MATCH, 4802 + at);
    remote.setPort(SOLE_THREAD.STORE, 4902 + at);
    remote.setPort(1, 5001 + at);
    remote.setPort(0, 5000 + at);
  });
  cluster.runUntil(() => nodes.every(node => node.remote.list.hosts.length === 2), SOON_MS);
});

afterEach(() => {
  for (const { remote } of nodes) remote.leftCluster();
});

describe('threads are told of the other nodes', () => {
  it('with the ports that those announce', () => {
    const [a] = nodes;
    expect(a!.remote.list.self).toEqual({ id: a!.host.id, name: 'a' });
    const b = a!.remote.list.hosts.find(({ name }) => name === 'b');
    expect(b).toEqual({
      number: expect.any(Number),
      extra: [],
      id: nodes[1]!.host.id,
      name: 'b',
      address: 'b.example',
      frameVersion: FRAME_VERSION,
      matchPort: 4803,
      mqttPorts: [5001, 5002],
      modules: MODULE.MQTT,
      storePort: 4903,
      groups: [],
    });
  });

  it('except for hosts that announce no valid ports', () => {
    const old = cluster.start('old');
    cluster.runUntil(() => nodes.every(({ host }) => host.overlay.hosts().length === 4), SOON_MS);
    expect(named(nodes[0]!)).toEqual(['b', 'c']);
    cluster.act(old, overlay => overlay.host('links').register('ports', text('?')));
    cluster.runUntil(() => nodes[0]!.host.overlay.host('links').members().length === 4, SOON_MS);
    expect(named(nodes[0]!)).toEqual(['b', 'c']);
  });

  it('when a thread has died, and when its successor listens elsewhere', () => {
    const { number } = nodes[0]!.remote.list.hosts.find(({ name }) => name === 'c')!;
    nodes[2]!.remote.setPort(0, 0);
    nodes[2]!.remote.setPort(0, 6000);
    const seen = () => nodes[0]!.remote.list.hosts.find(({ name }) => name === 'c')!;
    cluster.runUntil(() => seen().mqttPorts[0] === 6000, SOON_MS);
    expect(seen()).toMatchObject({ number, mqttPorts: [6000, 5003] });
  });

  it('which are forgotten when lost, and new when they come back', () => {
    const before = new Map(nodes[0]!.remote.list.hosts.map(({ name, number }) => [name, number]));
    cluster.fault = halves(
      nodes.map(({ host }) => host),
      2,
    );
    cluster.runUntil(() => named(nodes[0]!).length === 1, HEALED_MS);
    expect(named(nodes[0]!)).toEqual(['b']);
    cluster.fault = () => false;
    cluster.runUntil(() => named(nodes[0]!).length === 2, HEALED_MS);
    const after = new Map(nodes[0]!.remote.list.hosts.map(({ name, number }) => [name, number]));
    expect(after.get('b')).toBe(before.get('b'));
    expect(after.get('c')).toBeGreaterThan(Math.max(...before.values()));
    expect(nodes[0]!.remote.list.newest).toBe(after.get('c'));
  });

  it('only after the node has acted on their stored chains', async () => {
    nodes[0]!.remote.announceChains(['rights']);
    const late = join('d');
    nodes.push(late);
    let release: (() => void) | undefined;
    let closing: Promise<void> | undefined;
    late.remote.onChainsHeard = names => {
      if (names.includes('rights') && !release) closing = new Promise(resolve => (release = resolve));
      return closing;
    };
    cluster.runUntil(() => !!release && late.host.overlay.host('links').members().length === 4, SOON_MS);
    expect(named(late)).not.toContain('a');
    closing = undefined;
    await release!();
    expect(named(late)).toEqual(['a', 'b', 'c']);
  });

  it('no more when this node is in no cluster', () => {
    const { remote, lists } = nodes[0]!;
    remote.leftCluster();
    const told = lists.length;
    expect(remote.list.hosts).toEqual([]);
    remote.refresh();
    expect(lists.length).toBe(told);
    cluster.flush(nodes[0]!.host);
    cluster.runUntil(() => named(nodes[1]!).length === 1, SOON_MS);
  });

  it('without waiting for what nodes of a release that is too old never announce', () => {
    cluster.start('old');
    cluster.runUntil(() => nodes.every(({ host }) => host.overlay.hosts().length === 4), SOON_MS);
    const late = join('d');
    cluster.runUntil(() => late.lists.length > 0, SOON_MS);
    expect(late.lists[0]!.hosts.map(({ name }) => name).sort()).toEqual(['a', 'b', 'c']);
    late.remote.leftCluster();
  });

  it('only once the ports of all known hosts have arrived', () => {
    const lone = join('d');
    expect(lone.lists).toEqual([]);
    cluster.runUntil(() => lone.lists.length > 0, SOON_MS);
    expect(lone.lists[0]!.hosts.map(({ name }) => name).sort()).toEqual(['a', 'b', 'c']);
    lone.remote.leftCluster();
  });
});
