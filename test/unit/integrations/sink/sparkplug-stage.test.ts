import { setImmediate as turn } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { Publication } from '../../../../src/broker/mqtt/message/publication.js';
import { Message } from '../../../../src/common/contract/message.js';
import { SparkplugDecoder } from '../../../../src/integrations/sink/io/sparkplug-decoder.js';
import { SparkplugStage } from '../../../../src/integrations/sink/sparkplug-stage.js';
import { birthOf, dataOf } from '../../../support/unit/common/sparkplug/payloads.js';

/** One connection of a sink, whose target and store answer when the test says so. */
function connection(restored = []) {
  const [written, saving, acknowledged] = [[], [], []];
  let decoder: SparkplugDecoder;
  const stage = new SparkplugStage({
    sink: { isFull: false, push: message => written.push(message), reject: message => written.push(message) },
    decode: async request => (decoder ??= new SparkplugDecoder('json', request.restored)).decode(request),
    load: async () => restored,
    save: checkpoint => new Promise(answer => saving.push({ checkpoint, answer })),
    flushSoon: () => stage.flush(),
    resume: () => undefined,
    readCertificates: async () => undefined,
    onEdgeNode: () => undefined,
    onFailed: reason => expect.fail(reason),
  });
  async function deliver(seq: number, type: string, payload: Buffer) {
    const topic = Buffer.from(`spBv1.0/g/${type}/e`);
    const publication = Publication.of({ ...new Message(), topic, payload, publishedAtMs: seq });
    stage.push({ publication, seq, acknowledge: () => acknowledged.push(seq) });
    await turn();
    return written.at(-1);
  }
  /** Delivers and finishes a message, and returns its checkpoint. */
  async function pass(seq: number, type: string, payload: Buffer, isSaved = true) {
    (await deliver(seq, type, payload)).acknowledge();
    stage.tick();
    await turn();
    saving.at(-1).answer(isSaved);
    await turn();
    return saving.at(-1).checkpoint;
  }
  const nameOf = async (seq: number, payload: Buffer) =>
    JSON.parse((await deliver(seq, 'NDATA', payload)).json).metrics[0].name;
  return { stage, saving, acknowledged, deliver, pass, nameOf };
}

describe('a sink that decodes Sparkplug', () => {
  it('stores a checkpoint when all earlier messages are written, and acknowledges them only afterwards', async () => {
    const { stage, saving, acknowledged, deliver } = connection();
    const data = await deliver(1, 'NDATA', dataOf(9, 1, 0));
    (await deliver(2, 'NBIRTH', birthOf(0, ['new']))).acknowledge();
    stage.tick();
    await turn();
    expect(saving).toEqual([]);
    data.acknowledge();
    await turn();
    expect([saving.length, acknowledged]).toEqual([1, []]);
    saving[0].answer(true);
    await turn();
    expect(acknowledged).toEqual([1, 2]);
  });

  it('goes on when the store refuses a checkpoint, and uses no later one until a snapshot', async () => {
    const { stage, acknowledged, pass } = connection();
    const first = await pass(1, 'NBIRTH', birthOf(0, ['old']));
    await pass(2, 'NBIRTH', birthOf(0, ['new']), false);
    const later = await pass(3, 'NDATA', dataOf(1, 1, 0));
    expect([later.isSnapshot, acknowledged]).toEqual([false, [1, 2, 3]]);
    expect(await connection([first, later]).nameOf(4, dataOf(2, 1, 0))).toBeUndefined();
    for (let tick = 0; tick < 100; tick++) stage.tick();
    const snapshot = await pass(4, 'NDATA', dataOf(2, 1, 0));
    expect(await connection([snapshot]).nameOf(5, dataOf(3, 1, 0))).toBe('new');
  });

  it('reads the checkpoints of release 0.8.0', async () => {
    const bytes = Buffer.from(
      'eJwdjbEOwiAURf/lzi+x6GDCHzjU1YEw0PKkJAjKA5em/25wO8k9uWdH9NBwIKyby4EF2uxgH/hePEMjnBiEdy2hsgj0jneR2GLJ0IoQZS5f9tBPl4QJyTWWNst/FP5AT4Sec38tXIc3EdbScxuhKylS9hgvj60khm61M2GJtW1DMAApMgYl+UG45XY5w1prD3v8AH8JPAw=',
      'base64',
    );
    expect(await connection([{ isSnapshot: true, bytes }]).nameOf(2, dataOf(1, 1, 0))).toBe('old');
  });
});
