import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { utcText } from '../../../../src/common/base/io/date-text.js';
import { type ArchivedMessage, MESSAGE_KINDS } from '../../../../src/integrations/archive/archive.js';
import { formatterOf, rowOf, TEXT_FORMATS } from '../../../../src/integrations/archive/export.js';
import { positionOf } from '../../../../src/integrations/archive/slices.js';
import { pageWriterOf } from '../../../../src/program/cli/user-files/archive-formats.js';
import { entriesOf } from '../../../support/unit/integrations/archive/entries.js';
import { csvRecords, payloadOfRecord } from '../../../support/unit/program/cli/exported.js';

const TIMESTAMP = 1_799_080_647_006;

function messageOf(name: string, payload: string | Buffer): ArchivedMessage {
  const bytes = Buffer.from(payload);
  return {
    id: positionOf(TIMESTAMP),
    topic: `${name}t`,
    clientid: name || null,
    username: null,
    timestamp: TIMESTAMP,
    qos: 1,
    retain: false,
    properties: name === '' ? {} : { userProperties: [[name, name]] },
    payloadBytes: bytes.length,
    payloadBase64: bytes.toString('base64'),
  };
}

function exported(format: 'csv' | 'ndjson', message: ArchivedMessage): string {
  const { header, lineOf } = formatterOf(format, 'acme', utcText);
  return header + lineOf(rowOf(message));
}

const texts = fc.string({ unit: fc.constantFrom(...';;==+-@＝\'"\\ \t\r\n\0,.1eaé\ufeff'), maxLength: 6 });
const messages = fc
  .tuple(texts, fc.oneof(texts, fc.uint8Array({ maxLength: 4 }).map(Buffer.from)))
  .map(([name, payload]) => messageOf(name, payload));

it('CSV has no formula for a spreadsheet that splits at semicolons, and gives back each text', async () => {
  await fc.assert(
    fc.property(messages, message => {
      const csv = exported('csv', message);
      const cells = csv.split(/[;\t\r\n]/).map(cell => cell.replace(/^[ "]*/, ''));
      expect(cells.filter(cell => /^([=+@＝]|-(?![.,]?\d))/.test(cell))).toEqual([]);
      const [record] = csvRecords(csv);
      expect(record).toMatchObject({ topic: message.topic, timestamp: utcText(TIMESTAMP) });
      expect(JSON.parse(record!.properties!)).toEqual(message.properties);
      expect(payloadOfRecord(record!).toString('base64')).toBe(message.payloadBase64);
    }),
    { numRuns: 500 },
  );
});

it.each(['-3,5', '-1.5e-3', '-3.5\r\n', ' -.5', '21.5;-3,2;-7', '{"a":1,\n"b":-2}', '21.5 °C'])(
  'CSV leaves the payload %j as it is',
  payload => {
    expect(exported('csv', messageOf('', payload))).toContain(`,"${payload.replaceAll('"', '""')}",plain`);
  },
);

it.each(['a;=1+1;b', 'a\n-1+A1', '1;-2*3'])('CSV has the payload %j in Base64', payload => {
  expect(exported('csv', messageOf('', payload))).toContain(`,"${btoa(payload)}",base64`);
});

it.each(['will', undefined] as const)(
  'the kind %s follows the fields of 0.13.0, which keep their places',
  kind => {
    const message = { ...messageOf('', 'gone'), kind };
    const names = 'id,tenant,topic,clientid,username,timestamp,qos,retain,properties,payload,encoding,kind';
    const [csv, json] = [csvRecords(exported('csv', message))[0]!, JSON.parse(exported('ndjson', message))];
    expect([Object.keys(csv).join(), Object.keys(json).join()]).toEqual([names, names]);
    expect([csv.kind, json.kind]).toEqual([kind ?? '', kind ?? null]);
  },
);

const plainTexts = fc.string({ unit: fc.constantFrom(...'aaa1{"",\' =-;\\\x7f\x85°＝😀'), maxLength: 4 });
const simpleMessages = fc
  .tuple(
    plainTexts,
    plainTexts,
    fc.oneof(plainTexts, fc.constant(Buffer.of(0x61, 0xc2))),
    fc.nat(2),
    fc.boolean(),
    fc.oneof(fc.nat(2100), fc.constant(TIMESTAMP)),
    fc.constantFrom(undefined, ...MESSAGE_KINDS),
  )
  .map(([name, user, payload, qos, retain, timestamp, kind]) => ({
    ...messageOf(name, payload),
    id: `${positionOf(timestamp).slice(0, -4)}9afe`,
    username: user || null,
    properties: {},
    qos,
    retain,
    timestamp,
    kind,
  }));

it.each(TEXT_FORMATS)('the command and the dashboard write the same %s', async format => {
  const { header, lineOf } = formatterOf(format, '=ä', utcText);
  async function expectSame(page: readonly ArchivedMessage[]): Promise<void> {
    let text = '';
    const writer = await pageWriterOf(format, '=ä', async piece => (text += piece));
    await writer.add(entriesOf(page));
    expect(text).toBe(header + page.map(rowOf).map(lineOf).join(''));
    expect(text.startsWith('\ufeff')).toBe(format === 'csv');
  }
  const page = fc.array(fc.oneof(messages, simpleMessages, simpleMessages), { minLength: 50, maxLength: 50 });
  await fc.assert(fc.property(page, expectSame), { numRuns: 30 });
  // These lines cross the end of the command's buffer.
  await expectSame([...Array(20).fill(60_000), 700_000, 1].map(bytes => messageOf('', '"'.repeat(bytes))));
});
