import { describe, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { WAITS } from '../../../../src/common/contract/inbox.js';
import {
  InsertReader,
  insertTarget,
  writeInsert,
  writeTargets,
} from '../../../../src/common/contract/inbox-messages.js';
import { Message } from '../../../../src/common/contract/message.js';
import {
  hasInsertSpans,
  WHOLE_TENANT,
  writeInsertSpans,
  writeSpans,
} from '../../../../src/common/contract/spans.js';

const span = (start, end, weight) => ({ start: Buffer.from(start), end: Buffer.from(end), weight });
const encode = spans => writeSpans(new ByteWriter(64), spans).copy();

function sendAndRead(subscribers, targets) {
  const writer = new ByteWriter(64);
  writeInsert(writer, 't', 0, 0, '', true, new Message());
  const hasSpans = hasInsertSpans(subscribers, targets);
  writeTargets(writer, targets, 0, hasSpans);
  if (hasSpans) writeInsertSpans(writer, subscribers, targets);
  const reader = new ByteReader(writer.copy());
  const request = new InsertReader().over(reader).readRest();
  return { groupKeys: request.targets.map(({ group }) => group), ...request.spans };
}

describe('the spans of an INBOX_INSERT', () => {
  it('are omitted if they are the whole tenant', () => {
    const drawn = { ...insertTarget({ group: 'g' }), spans: WHOLE_TENANT };
    expect(hasInsertSpans(WHOLE_TENANT, [drawn])).toBe(false);
    expect(sendAndRead(WHOLE_TENANT, [drawn])).toEqual({
      groupKeys: ['g'],
      subscribers: [],
      groups: new Map(),
    });
  });

  it('follow the targets, with one list for each group that has one', () => {
    const subscribers = [span('a', 'c', 1), span('f', 'g', 1024)];
    const members = [span('a', 'b', 3), span('b', 'c', 5)];
    const named = insertTarget({ clientId: 'c', group: 'named', qos: 1 });
    const drawn = { ...insertTarget({ group: 'drawn' }), spans: encode(members) };
    expect(sendAndRead(encode(subscribers), [])).toEqual({ groupKeys: [], subscribers, groups: new Map() });
    expect(sendAndRead(WHOLE_TENANT, [named, drawn])).toEqual({
      groupKeys: ['named', 'drawn'],
      subscribers: [],
      groups: new Map([['drawn', members]]),
    });
  });
});

describe('the WAITS of an INBOX_INSERT', () => {
  const spans = encode([span('a', 'b', 1)]);
  const member = { ...insertTarget({ group: 'g' }), spans };

  it.each([
    ['the message', () => {}],
    ['the targets', writer => writeTargets(writer, [member])],
    [
      'the spans',
      writer => {
        writeTargets(writer, [member], 0, true);
        writeInsertSpans(writer, spans, [member]);
      },
    ],
  ])('is read behind %s', (_field, writeRest) => {
    const writer = new ByteWriter(64);
    writeInsert(writer, 't', 0, 0, '', true, new Message());
    writeRest(writer);
    const [plain, waiting] = [writer.copy(), writer.u8(WAITS).copy()];
    const insert = new InsertReader();
    expect(insert.over(new ByteReader(waiting)).readRest().waits).toBe(true);
    expect(insert.over(new ByteReader(plain)).readRest().waits).toBe(false);
  });
});
