import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { EdgeNodes } from '../../../../src/common/sparkplug/edge-nodes.js';
import { MessageCounter, parseCounts } from '../../../../src/common/sparkplug/message-counts.js';
import { parseTopic } from '../../../../src/common/sparkplug/topics.js';
import { cases, randomFor } from '../../../support/seed.js';
import { birthOf, dataOf } from '../../../support/unit/common/sparkplug/payloads.js';

const NBIRTH = 'spBv1.0/g/NBIRTH/e';
const NDATA = 'spBv1.0/g/NDATA/e';

/** A publisher's thread, a queue and its reader. */
class Stream {
  nodes = new EdgeNodes();
  /** Undefined for messages that get no counts, as those with QoS 1. */
  connection: object | undefined = {};
  /** False for a bridge. */
  isLossless = false;
  certificates: Map<string, object> | undefined;
  readonly counter = new MessageCounter(randomFor('counts'));
  private position = 0;

  /** Returns a message that the broker has counted. It is lost unless it is read. */
  publish(topic: string, payload: Buffer) {
    const counts =
      this.connection &&
      parseCounts(this.counter.count('sink', this.connection, topic, this.isLossless) ?? '');
    const position = ++this.position;
    return { topic: parseTopic(topic)!, payload, counts, position, publishedAtMs: position, isMoved: false };
  }

  read(message) {
    return this.nodes.decode(message, this.certificates).metrics[0]?.name;
  }

  pass(topic: string, payload: Buffer) {
    return this.read(this.publish(topic, payload));
  }
}

function born(connection: object | undefined): Stream {
  const stream = new Stream();
  stream.connection = connection;
  stream.pass(NBIRTH, birthOf(0, ['old']));
  return stream;
}

describe('the aliases of a stream', () => {
  it('are forgotten when the queue has lost a birth, although the sequence has no gap', () => {
    for (const reconnects of [false, true]) {
      const stream = born({});
      if (reconnects) stream.connection = {};
      stream.publish(NBIRTH, birthOf(0, ['new']));
      expect([1, 2].map(seq => stream.pass(NDATA, dataOf(seq, 1, 0)))).toEqual([undefined, undefined]);
    }
  });

  it('are kept when the queue has lost only data, and forgotten after a gap before the broker', () => {
    const stream = born({});
    stream.publish(NDATA, dataOf(1, 1, 0));
    expect([2, 4, 5].map(seq => stream.pass(NDATA, dataOf(seq, 1, 0)))).toEqual([
      'old',
      undefined,
      undefined,
    ]);
  });

  it("outlast skipped, repeated and swapped numbers on the edge node's own connection", () => {
    const stream = Object.assign(born({}), { isLossless: true });
    for (const seq of [2, 2, 4, 3, 200]) expect(stream.pass(NDATA, dataOf(seq, 1, 0))).toBe('old');
  });

  it.each([
    ['a reconnect', stream => Object.assign(stream, { connection: {} })],
    ['a lost birth', stream => stream.publish(NBIRTH, birthOf(0, ['new']))],
    ['a second edge node', stream => stream.pass('spBv1.0/g/NBIRTH/other', birthOf(0, []))],
    ['a time without the sink', stream => stream.counter.forget('sink')],
    [
      'a birth at QoS 1',
      stream =>
        stream.read({
          ...stream.publish(NDATA, birthOf(0, ['old'])),
          topic: parseTopic(NBIRTH),
          counts: undefined,
        }),
    ],
  ])('do not outlast a gap after %s', (_, act) => {
    const stream = Object.assign(born({}), { isLossless: true });
    act(stream);
    expect(stream.pass(NDATA, dataOf(9, 1, 0))).toBeUndefined();
  });

  it('follow the sequence across connections, and beyond 255', () => {
    const stream = born({});
    for (let seq = 1; seq < 300; seq++) {
      stream.connection = seq % 2 === 0 ? {} : undefined;
      expect(stream.pass(NDATA, dataOf(seq % 256, 1, 0))).toBe('old');
    }
  });

  it('outlast damaged data, a command and a late death, but not a damaged birth', () => {
    const stream = born(undefined);
    const damaged = Buffer.from('ff', 'hex');
    expect(() => stream.pass(NDATA, damaged)).toThrow('cannot be decoded');
    expect(stream.pass('spBv1.0/g/NCMD/e', dataOf(undefined, 1, 0))).toBe('old');
    stream.pass('spBv1.0/g/NDEATH/e', Buffer.alloc(0));
    expect(stream.pass(NDATA, dataOf(2, 1, 0))).toBe('old');
    expect(() => stream.pass(NBIRTH, damaged)).toThrow('cannot be decoded');
    expect([3, 4].map(seq => stream.pass(NDATA, dataOf(seq, 1, 0)))).toEqual([undefined, undefined]);
  });

  it('name a repeated or resent message only with its own birth, and learn nothing from it', () => {
    const stream = new Stream();
    const messages = [birthOf(0, ['old']), dataOf(1, 1, 0), birthOf(0, ['new']), dataOf(1, 1, 0)].map(
      (payload, at) => stream.publish(at % 2 === 0 ? NBIRTH : NDATA, payload),
    );
    for (const message of messages) stream.read(message);
    for (const place of [{}, { isMoved: true, position: 9 }])
      expect([3, 0, 1].map(at => stream.read({ ...messages[at], ...place }))).toEqual([
        'new',
        'old',
        undefined,
      ]);
    expect(stream.pass(NDATA, dataOf(2, 1, 0))).toBe('new');
  });

  it('are bounded, and those of the longest silent edge node go first', () => {
    const stream = new Stream();
    stream.nodes = new EdgeNodes(3_000);
    const stored = new EdgeNodes();
    for (const edgeNode of 'abc') {
      stream.pass(`spBv1.0/g/NBIRTH/${edgeNode}`, birthOf(0, [edgeNode]));
      stored.apply(stream.nodes.takeChanges(false));
    }
    stream.nodes = stored;
    const names = [...'abc'].map(edgeNode => stream.pass(`spBv1.0/g/NDATA/${edgeNode}`, dataOf(1, 1, 0)));
    expect(names).toEqual([undefined, 'b', 'c']);
  });

  it('are never wrong, and are missing only after a lost birth, whatever is lost or restarted', async () => {
    const step = fc.record({
      kind: fc.constantFrom(
        'rebirth',
        'reconnect',
        'birth',
        'data',
        'data',
        'data',
        'changes',
        'snapshot',
        'restart',
      ),
      device: fc.constantFrom('', 'a', 'b'),
      isLost: fc.nat(4).map(one => one === 0),
    });
    const property = fc.property(
      fc.array(step, { minLength: 20, maxLength: 40 }),
      fc.boolean(),
      (steps, isLossless) => {
        const stream = Object.assign(new Stream(), { isLossless });
        const topicOf = (type, device) =>
          device ? `spBv1.0/g/D${type}/e/${device}` : `spBv1.0/g/N${type}/e`;
        const [names, known] = [new Map(), new Set()];
        let [seq, checkpoints, unacknowledged] = [0, [], []];
        const read = ({ message, name, isKnown }) =>
          expect(isKnown ? [name] : [name, undefined]).toContain(stream.read(message));
        const send = (type, device, payload, isLost) => {
          const entry = {
            message: stream.publish(topicOf(type, device), payload),
            name: names.get(device),
            isKnown: known.has(device),
          };
          if (isLost) return;
          unacknowledged.push(entry);
          read(entry);
        };
        for (const [at, { kind, device: drawn, isLost }] of steps.entries()) {
          const device = kind === 'rebirth' || kind === 'reconnect' ? '' : drawn;
          if (kind === 'reconnect') stream.connection = {};
          if (/birth|reconnect/.test(kind)) {
            if (device === '') {
              seq = 0;
              names.clear();
            }
            if (device === '' || isLost) known.clear();
            if (!isLost) known.add(device);
            names.set(device, `name ${at}`);
            send('BIRTH', device, birthOf(seq++ % 256, [`name ${at}`]), isLost);
          } else if (kind === 'data') send('DATA', device, dataOf(seq++ % 256, 1, 0), isLost);
          else if (kind === 'restart') {
            stream.nodes = new EdgeNodes();
            for (const one of checkpoints) stream.nodes.apply(JSON.parse(one));
            unacknowledged.forEach(read);
          } else {
            if (kind === 'snapshot') checkpoints = [];
            checkpoints.push(JSON.stringify(stream.nodes.takeChanges(kind === 'snapshot')));
            unacknowledged = [];
          }
        }
      },
    );
    await fc.assert(property, { numRuns: cases(50) });
  });
});

describe('the certificates from before a stream', () => {
  const DDATA = 'spBv1.0/g/DDATA/e/d';
  /** The stream's first message has the time 1. */
  function joined(nodeMs: number | null = 0, deviceMs = 0): Stream {
    const certificates = new Map([
      [NBIRTH, nodeMs === null ? null : { payload: birthOf(0, ['node']), publishedAtMs: nodeMs }],
      ['spBv1.0/g/DBIRTH/e/d', { payload: birthOf(1, ['device']), publishedAtMs: deviceMs }],
    ]);
    return Object.assign(new Stream(), { certificates });
  }

  it.each([
    [0, 0, ['node', 'device']],
    [0, -1, ['node', undefined]],
    [0, 1, ['node', undefined]],
    [1, 0, [undefined, undefined]],
    [null, 0, [undefined, undefined]],
  ])('of the times %s and %s give the names %j, which are stored', (nodeMs, deviceMs, names) => {
    const stream = joined(nodeMs, deviceMs);
    const stored = new EdgeNodes();
    for (const [at, topic] of [NDATA, DDATA].entries()) {
      expect(stream.pass(topic, dataOf(50 + at, 1, 0))).toBe(names[at]);
      stored.apply(JSON.parse(JSON.stringify(stream.nodes.takeChanges(false))));
    }
    Object.assign(stream, { nodes: stored, certificates: undefined });
    const message = stream.publish(DDATA, dataOf(52, 1, 0));
    expect([stored.certificatesFor(message), stream.read(message)]).toEqual([[], names[1]]);
  });

  it.each([
    ['a lost birth', stream => stream.publish(NBIRTH, birthOf(0, []))],
    ['an NBIRTH', stream => stream.pass(NBIRTH, birthOf(0, []))],
    ['a gap behind a bridge', stream => stream.pass(NDATA, dataOf(50, 1, 0))],
  ])('are not used after %s', (_, act) => {
    const stream = joined();
    act(stream);
    expect([1, 2].map(seq => stream.pass(DDATA, dataOf(seq, 1, 0)))).toEqual([undefined, undefined]);
  });
});
