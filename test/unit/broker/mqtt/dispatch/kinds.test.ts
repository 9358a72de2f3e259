/** The valid pairs of a message's kind and target, and the rules of each kind. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { GroupRequest } from '../../../../../src/broker/mqtt/message/group-request.js';
import { KIND, TARGET } from '../../../../../src/broker/mqtt/message/kind.js';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { BrokerPublisher } from '../../../../../src/broker/mqtt/publish/broker-publisher.js';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { STATUS } from '../../../../../src/common/contract/contract.js';
import { writeEnvelope } from '../../../../../src/common/contract/delayed.js';
import { Message } from '../../../../../src/common/contract/message.js';
import { TAKE } from '../../../../../src/common/contract/remote.js';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { groupKey } from '../../../../../src/common/topic/topic.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

type KindName = keyof typeof KIND;
type TargetName = keyof typeof TARGET;

const GROUP = groupKey('g', false, 't');
const DELAYED_LIMITS = { delayedMessagesMax: 10, delayedBytesMax: 10_000 };

let broker: Broker;
beforeEach(() => {
  broker = new Broker({ shards: 2 });
});
afterEach(() => broker.close());

const dispatcher = () => broker.shards[0].dispatcher;
const tenant = () => dispatcher().router.tenant(DEFAULT_TENANT);

/** Notes the gates that its messages meet, and passes them. */
class TestPublisher extends BrokerPublisher {
  metGate = false;

  protected override waitsAt(): boolean {
    this.metGate = true;
    return false;
  }
}

/** Returns a message to the topic `t` with QoS 1 and RETAIN. */
function messageOf(kind: KindName, target: TargetName): Publication {
  const { deduplicationIds, clusterMs } = dispatcher();
  const [topic, payload] = [Buffer.from('t'), Buffer.from('x')];
  let message = Object.assign(new Message(), {
    topic,
    payload,
    qos: 1,
    retain: true,
    publishedAtMs: clusterMs(),
  });
  if (target === 'DELAYED') {
    const delayed = { dueMs: clusterMs() + 1000, deduplicationId: deduplicationIds.next(), message };
    const envelope = writeEnvelope(new ByteWriter(256), DELAYED_LIMITS, delayed).view();
    message = Object.assign(new Message(), message, { retain: false, payload: envelope });
  }
  const publication = Publication.of(message);
  publication.kind = KIND[kind];
  if (kind === 'RETURNED') publication.deduplicationId = deduplicationIds.nextReturned();
  if (kind === 'STORED_WILL' || kind === 'DUE') publication.deduplicationId = deduplicationIds.next();
  if (target === 'GROUP') publication.addressTo(new GroupRequest(GROUP, null));
  else if (target === 'PROBE') publication.addressTo(new GroupRequest(GROUP, TAKE.PROBE_IDLE, true));
  else publication.target = TARGET[target];
  return publication;
}

function publish(publication: Publication): TestPublisher {
  const publisher = new TestPublisher(dispatcher());
  publisher.publish(tenant(), publication);
  broker.pump();
  return publisher;
}

function subscriber(filter: string, expiry?: number) {
  const client = broker.connect({ shard: 1, expiry });
  client.subscribe(filter, { qos: 1 });
  return client;
}

describe('a message reaches its target and nobody else', () => {
  const ALL = ['live', 'stored', 'member', 'retained'];
  it.each<[KindName, TargetName, string[], string[]]>([
    ['CLIENT', 'SUBSCRIBERS', ALL, []],
    ['CLIENT', 'GROUP', ['member'], []],
    ['CLIENT', 'PROBE', [], []],
    ['CLIENT', 'DELAYED', [], ALL],
    ['CLIENT', 'RETAINED', ['retained'], []],
    ['WILL', 'SUBSCRIBERS', ALL, []],
    ['WILL', 'DELAYED', [], ALL],
    ['STORED_WILL', 'SUBSCRIBERS', ALL, []],
    ['STORED_WILL', 'DELAYED', [], ALL],
    ['DUE', 'SUBSCRIBERS', ALL, []],
    ['RETURNED', 'GROUP', ['member'], []],
  ])('%s to %s', (kind, target, atOnce, later) => {
    const clients = { live: subscriber('t'), stored: subscriber('t', 100), member: subscriber('$share/g/t') };
    const reached = () => Object.keys(clients).filter(name => clients[name].receive().length > 0);
    const retained = () => (subscriber('t').receive().length > 0 ? ['retained'] : []);
    const publication = messageOf(kind, target);
    expect(publish(publication).pendingCount).toBe(0);
    expect([publication.target, publication.failure]).toEqual([TARGET[target], null]);
    expect([...reached(), ...retained()]).toEqual(atOnce);
    broker.advance(3000);
    expect([...reached(), ...(atOnce.includes('retained') ? [] : retained())]).toEqual(later);
  });
});

describe.each([
  {
    kind: 'CLIENT',
    target: 'SUBSCRIBERS',
    gated: true,
    retainedFirst: false,
    lost: 'UNAVAILABLE',
    exempt: false,
  },
  {
    kind: 'WILL',
    target: 'SUBSCRIBERS',
    gated: false,
    retainedFirst: false,
    lost: 'UNAVAILABLE',
    exempt: false,
  },
  {
    kind: 'STORED_WILL',
    target: 'SUBSCRIBERS',
    gated: false,
    retainedFirst: true,
    lost: 'NO_QUORUM',
    exempt: false,
  },
  { kind: 'DUE', target: 'SUBSCRIBERS', gated: true, retainedFirst: true, lost: 'NO_QUORUM', exempt: false },
  { kind: 'RETURNED', target: 'GROUP', gated: false, retainedFirst: false, lost: 'NO_QUORUM', exempt: true },
] as const)('a message of the kind $kind', ({ kind, target, gated, retainedFirst, lost, exempt }) => {
  it(`${gated ? 'meets' : 'passes'} the gate of a full queue`, () => {
    const { taps, gates } = dispatcher();
    taps.set('test', [{ tenant: DEFAULT_TENANT, clientId: 'owner', filters: ['t'], waitsWhenFull: true }]);
    gates.close(DEFAULT_TENANT, 'owner');
    expect(publish(messageOf(kind, target)).metGate).toBe(gated);
  });

  it(`is delivered ${retainedFirst ? 'after' : 'before'} the retained store has answered`, () => {
    const member = subscriber('$share/g/t');
    broker.hold(broker.storePeer);
    publish(messageOf(kind, target));
    const early = member.receive();
    broker.release(broker.storePeer);
    broker.pump();
    expect([early, member.receive()]).toEqual(retainedFirst ? [[], ['x']] : [['x'], []]);
  });

  it(`fails with ${lost} if its store is lost`, () => {
    subscriber('$share/g/t', 100).disconnect();
    const publication = Object.assign(messageOf(kind, target), { retain: false });
    broker.hold(broker.storePeer);
    publish(publication);
    dispatcher().router.caller.peerLost(broker.storePeer);
    broker.release(broker.storePeer);
    expect(publication.status).toBe(STATUS[lost]);
  });

  it(`is ${exempt ? 'stored' : 'refused'} when the tenant has used up its quota`, () => {
    subscriber('$share/g/t', 100).disconnect();
    broker.connect();
    tenant().account!.hasCapacityFor = () => false;
    const publication = messageOf(kind, target);
    publish(publication);
    expect(publication.status).toBe(exempt ? STATUS.OK : STATUS.FULL);
  });
});
