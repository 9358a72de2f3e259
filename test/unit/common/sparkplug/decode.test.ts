import { execFileSync } from 'node:child_process';
import { deflateSync, gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import protobuf from 'protobufjs';
import { describe, expect, it } from 'vitest';
import { Birth } from '../../../../src/common/sparkplug/birth.js';
import { PayloadDecoder } from '../../../../src/common/sparkplug/decode.js';
import { flatMetrics, PayloadError } from '../../../../src/common/sparkplug/sparkplug.js';
import { parseTopic } from '../../../../src/common/sparkplug/topics.js';
import { cases } from '../../../support/seed.js';
import {
  birthOf,
  dataOf,
  encode,
  encodeFields,
  Long,
  tahu,
} from '../../../support/unit/common/sparkplug/payloads.js';

/** Returns the JSON that a sink would write. */
const decode = (bytes, birth?) => JSON.parse(JSON.stringify(new PayloadDecoder(bytes).decode(birth)));
const birthIn = bytes => Birth.of(decode(bytes).metrics);
const valueIn = fields => decode(encodeFields({ metrics: [fields] })).metrics[0].value;

const long = (min, max) => fc.bigInt({ min, max }).map(one => Long.fromString(String(one), min === 0n));
const uint64 = fc.oneof(long(0n, 2n ** 64n - 1n), long(0n, 2n ** 41n));
const text = fc.string({ unit: 'grapheme' });
const integer = (min, max) => fc.integer({ min, max });
const SCALARS = {
  Int8: integer(-128, 127),
  Int16: integer(-32_768, 32_767),
  Int32: fc.integer(),
  Int64: long(-(2n ** 63n), 2n ** 63n - 1n),
  UInt8: integer(0, 255),
  UInt16: integer(0, 65_535),
  UInt32: integer(0, 2 ** 32 - 1),
  UInt64: uint64,
  Float: fc.float(),
  Double: fc.double(),
  Boolean: fc.boolean(),
  String: text,
  DateTime: uint64,
  Text: text,
  UUID: fc.uuid(),
};
/** Tahu decodes no other types in a cell or a parameter. */
const CELL_TYPES = ['Int64', 'UInt32', 'Float', 'Double', 'Boolean', 'String'];
const typed = values =>
  fc.oneof(...Object.entries(values).map(([type, value]) => fc.record({ type: fc.constant(type), value })));
const few = one => fc.array(one, { maxLength: 3 });
const some = (fields, ...requiredKeys) => fc.record(fields, { requiredKeys, noNullPrototype: true });
const scalar = fc.oneof(
  { arbitrary: typed(SCALARS), weight: 9 },
  { arbitrary: typed(SCALARS).map(({ type }) => ({ type, value: null })), weight: 1 },
);
const bytes = fc.uint8Array().map(one => Buffer.from(one));
const dataSet = few(fc.constantFrom(...CELL_TYPES)).chain(types =>
  fc.record({
    numOfColumns: fc.constant(types.length),
    types: fc.constant(types),
    columns: fc.tuple(...types.map(() => text)),
    rows: few(fc.tuple(...types.map(type => SCALARS[type]))),
  }),
);
const parameter = fc
  .tuple(text, typed(Object.fromEntries(CELL_TYPES.map(type => [type, SCALARS[type]]))))
  .map(([name, one]) => ({ name, ...one }));
const metadata = some({
  contentType: text,
  size: uint64,
  seq: uint64,
  fileName: text,
  fileType: text,
  md5: text,
  description: text,
  isMultiPart: fc.boolean(),
});
const { metric } = fc.letrec(tie => ({
  set: fc.dictionary(fc.stringMatching(/^[A-Z]\w{0,5}$/), tie('property'), {
    maxKeys: 3,
    noNullPrototype: true,
  }),
  property: fc.oneof(
    { maxDepth: 2 },
    scalar,
    typed({ PropertySet: tie('set'), PropertySetList: few(tie('set')) }),
  ),
  template: some({
    version: text,
    templateRef: text,
    isDefinition: fc.boolean(),
    parameters: few(parameter),
    metrics: few(tie('metric')),
  }),
  value: fc.oneof(
    { maxDepth: 2 },
    { arbitrary: scalar, weight: 4 },
    typed({ Bytes: bytes, File: bytes, DataSet: dataSet, Template: tie('template') }),
  ),
  metric: fc
    .tuple(
      tie('value'),
      some({
        name: text.filter(Boolean),
        alias: uint64,
        timestamp: uint64,
        isHistorical: fc.boolean(),
        isTransient: fc.boolean(),
        metadata,
        properties: tie('set'),
      }),
    )
    .map(([value, facts]) => ({ ...value, ...facts })),
}));
const payload = some(
  { timestamp: uint64, seq: integer(0, 255), uuid: text, body: bytes, metrics: fc.array(metric) },
  'metrics',
);

/** Brings the result of either decoder into one form, in which every number is an exact string. */
function canonical({ timestamp, seq, uuid, body, metrics = [] }, isOurs) {
  const digits = value => value?.toString();
  const base64 = value => (typeof value === 'string' ? value : value?.toString('base64'));
  const set = (all = {}) => Object.entries(all).map(([key, one]) => [key, one.type, value(one)]);
  const value = ({ type, value: own }) => {
    if (own === null) return null;
    if (type === 'Float') return String(Math.fround(Number(own)));
    // Tahu returns a UInt32 with a sign, and an Int64 in a cell without one.
    if (type === 'UInt32' && typeof own === 'number' && !isOurs) return String(own >>> 0);
    if (type === 'Int64' && Long.isLong(own)) return own.toSigned().toString();
    if (type === 'Bytes' || type === 'File') return base64(own);
    if (type === 'PropertySet') return set(own);
    if (type === 'PropertySetList') return own.map(set);
    if (type === 'DataSet')
      return [
        own.columns,
        own.types,
        own.rows.map(row => row.map((cell, at) => value({ type: own.types[at], value: cell }))),
      ];
    if (type !== 'Template') return String(own);
    const parameters = own.parameters.map(one => [one.name, one.type, value(one)]);
    return [
      own.version ?? '',
      own.templateRef ?? '',
      own.isDefinition ?? false,
      parameters,
      own.metrics.map(metricOf),
    ];
  };
  // Tahu returns defaults for the absent fields of metadata.
  const facts = (all = {}) =>
    Object.entries(all)
      .map(([key, one]) => [key, String(one)])
      .filter(([, one]) => !['', '0', 'false'].includes(one))
      .sort();
  const metricOf = one => [
    one.name,
    digits(one.alias),
    digits(one.timestamp),
    one.type,
    value(one),
    one.isHistorical,
    one.isTransient,
    facts(one.metadata),
    set(one.properties),
  ];
  return [digits(timestamp), digits(seq), uuid, base64(body), metrics.map(metricOf)];
}

describe('a Sparkplug payload', () => {
  it('is decoded as Eclipse Tahu decodes it', { tags: 'slow' }, async () => {
    const property = fc.property(payload.map(encode), encoded => {
      expect(canonical(decode(encoded), true)).toEqual(canonical(tahu.decodePayload(encoded), false));
    });
    await fc.assert(property, { numRuns: cases(100) });
  });

  it('is refused or decoded when it is damaged, and as Tahu does when it is cut off', {
    tags: 'slow',
  }, async () => {
    const outcomes = new Set();
    const property = fc.property(
      payload.map(encode),
      fc.nat(),
      fc.option(fc.nat(255), { freq: 3 }),
      (whole, at, byte) => {
        const damaged = byte === null ? whole.subarray(0, at % (whole.length + 1)) : Buffer.from(whole);
        if (byte !== null) damaged[at % whole.length] = byte;
        const ours = attempt(() => decode(damaged));
        outcomes.add(ours instanceof Error);
        if (ours instanceof Error) return void expect(ours).toBeInstanceOf(PayloadError);
        if (byte === null)
          expect(canonical(ours, true)).toEqual(canonical(tahu.decodePayload(damaged), false));
      },
    );
    await fc.assert(property, { numRuns: cases(100) });
    expect(outcomes.size).toBe(2);
  });

  it('keeps 64 bits exact', () => {
    const all = Long.MAX_UNSIGNED_VALUE;
    const metrics = [8, 4, 13].map(datatype => ({ alias: all, datatype, longValue: all.subtract(1) }));
    expect(decode(encodeFields({ timestamp: 1e12, metrics }))).toEqual({
      timestamp: 1e12,
      metrics: [
        { alias: '18446744073709551615', type: 'UInt64', value: '18446744073709551614' },
        { alias: '18446744073709551615', type: 'Int64', value: '-2' },
        { alias: '18446744073709551615', type: 'DateTime', value: '18446744073709551614' },
      ],
    });
  });

  it.each([
    [{ datatype: 1, intValue: 0xe9 }, -23],
    [{ datatype: 1, intValue: 0xffff_ffe9 }, -23],
    [{ datatype: 7, intValue: 0xffff_ffe9 }, 0xffff_ffe9],
    [{ datatype: 9, floatValue: 1.23 }, 1.23],
    [{ datatype: 10, doubleValue: Number.NEGATIVE_INFINITY }, '-Infinity'],
    [{ datatype: 99, stringValue: 'new' }, 'new'],
    [{ datatype: 3 }, null],
  ])('has the value of %j', (fields, value) => expect(valueIn(fields)).toEqual(value));

  // These are the examples of section 6.4.17. Those of the types 22, 30, 31 and 34 contradict its text, and are corrected.
  it.each([
    [22, 'e97b', [-23, 123]],
    [23, 'd08a3075', [-30_000, 30_000]],
    [24, 'fffffffffaafcb12', [-1, 315_338_746]],
    [25, 'ce0672ac189cbac4c4ba9c18ac7206ce', ['-4270929666821191986', '-3601064768563266876']],
    [26, '17fa', [23, 250]],
    [27, '1e0088cc', [30, 52_360]],
    [28, '3400000049fb55c4', [52, 3_293_969_225]],
    [29, '3400000000000000d99e02d1b27637e4', ['52', '16444743074749521625']],
    [30, 'a4709d3f98aeb242', [1.23, 89.341]],
    [31, 'd7a205685bb528408e171c6f4cf78f40', [12.354213, 1022.9123213]],
    [32, '0c00000034d7', [...'001101001101'].map(bit => bit === '1')],
    [33, '4142430068656c6c6f00', ['ABC', 'hello']],
    [34, 'c7d0907524010000b8bab89781010000', [1_256_102_875_335, 1_656_107_875_000]],
  ])('has the array of the type %i', (datatype, hex, value) =>
    expect(valueIn({ datatype, bytesValue: Buffer.from(hex, 'hex') })).toEqual(value),
  );

  it.each([
    [{ datatype: 11, intValue: 1 }, 'does not fit its type Boolean', 1],
    [{ datatype: 9, stringValue: '1' }, 'does not fit its type Float', '1'],
    [{ datatype: 19, stringValue: '1' }, 'does not fit its type Template', '1'],
    [{ datatype: 3, templateValue: {} }, 'does not fit its type Int32', { parameters: [], metrics: [] }],
    [{ datatype: 3, bytesValue: Buffer.alloc(4) }, 'does not fit its type Int32', 'AAAAAA=='],
    [{ datatype: 24, bytesValue: Buffer.alloc(5) }, 'Int32Array', 'AAAAAAA='],
    [{ datatype: 32, bytesValue: Buffer.from('ffffffff00', 'hex') }, 'BooleanArray', '/////wA='],
    [{ datatype: 33, bytesValue: Buffer.from('a') }, 'StringArray', 'YQ=='],
    [{ properties: { keys: ['a'] } }, 'one value for each key', null],
    [{ properties: { keys: ['a'], values: [{ type: 11, intValue: 1 }] } }, 'Boolean', null],
    [{ datasetValue: { columns: ['a'], types: [3], rows: [{}] } }, 'for each column', { rows: [[]] }],
  ])('marks only the metric with %j', (fields, reason, value) => {
    const metrics = [
      { name: 'odd', ...fields },
      { name: 'good', datatype: 3, intValue: 1 },
    ];
    const [odd, good] = flatMetrics(decode(encodeFields({ metrics })).metrics);
    expect(odd).toMatchObject({ name: 'odd', value, error: expect.stringContaining(reason) });
    expect([odd.type, good]).toEqual([undefined, { name: 'good', type: 'Int32', value: 1 }]);
  });

  it('takes a type from the field of a value only if that field has no other', () => {
    const metrics = [{ floatValue: 1 }, { doubleValue: 1 }, { booleanValue: false }, { intValue: 1 }];
    const types = decode(encodeFields({ metrics })).metrics.map(({ type }) => type);
    expect(types).toEqual(['Float', 'Double', 'Boolean', undefined]);
  });

  const packed = (body, seq?) => encodeFields({ uuid: 'SPBV1.0_COMPRESSED', body, seq });

  it.each([gzipSync, deflateSync])('is unpacked, with its inner or else its outer sequence number', pack => {
    expect(decode(packed(pack(dataOf(7, 1, 5)), 0))).toEqual(decode(dataOf(7, 1, 5)));
    expect(decode(packed(pack(dataOf(undefined, 1, 5)), 7))).toEqual(decode(dataOf(7, 1, 5)));
  });

  it('is refused when its compressed body is damaged, too large or compressed again', () => {
    for (const body of [undefined, Buffer.from('plain'), gzipSync('cut').subarray(0, 12)])
      expect(() => decode(packed(body))).toThrow('not valid GZIP or DEFLATE');
    const large = Buffer.concat(Array(17).fill(gzipSync(Buffer.alloc(2 ** 20))));
    expect(() => decode(packed(large))).toThrow('larger than 16 MiB');
    expect(() => decode(packed(gzipSync(packed(gzipSync('')))))).toThrow('compressed twice');
  });

  it('is refused when it is nested too deeply', () => {
    let nested = new Uint8Array();
    for (let depth = 0; depth < 1_000; depth++)
      nested = protobuf.Writer.create().uint32(18).fork().uint32(146).bytes(nested).ldelim().finish();
    expect(() => decode(Buffer.from(nested))).toThrow('max depth exceeded');
  });

  it('is refused within a heap of 200 MB when it is made to fill the memory', { tags: 'long' }, () => {
    const script = `
      import protobuf from 'protobufjs';
      import { Birth } from './dist/src/common/sparkplug/birth.js';
      import { PayloadDecoder } from './dist/src/common/sparkplug/decode.js';
      const field = (number, bytes) => Buffer.from(protobuf.Writer.create().uint32(8 * number + 2).bytes(bytes).finish());
      const filled = (hex, length = 16e6) => Buffer.alloc(length, hex, 'hex');
      const array = (type, bytes) => field(2, Buffer.concat([Buffer.from([32, type]), field(16, bytes)]));
      const birth = new Birth([['n'.repeat(60_000), 1, 'Int8']]);
      for (const bytes of [
        filled('1200'), filled('12021001', 400_000), filled('00', 17e6), field(2, field(17, field(3, filled('01')))),
        field(2, field(17, filled('2200'))), array(22, filled('01')), array(33, filled('00')), array(32, filled('07')),
        array(32, Buffer.concat([filled('00000007', 4), filled('ff')])),
      ])
        try { new PayloadDecoder(bytes).decode(birth); console.log('decoded'); } catch ({ message }) { console.log(message); }`;
    const output = execFileSync(process.execPath, [
      '--max-old-space-size=200',
      '--input-type=module',
      '-e',
      script,
    ]);
    expect(output.toString().trim().split('\n')).toEqual(
      Array(9).fill(expect.stringMatching(/more than 1000000 values|larger than 16 MiB/)),
    );
  });
});

function attempt(work) {
  try {
    return work();
  } catch (error) {
    return error;
  }
}

describe('a birth', () => {
  it('gives an alias its name and its type, and leaves an unknown one', () => {
    const birth = birthIn(birthOf(0, ['rpm']));
    expect(decode(dataOf(1, 1, -5), birth).metrics).toEqual([
      { name: 'rpm', alias: 1, type: 'Int32', value: -5 },
    ]);
    expect(decode(dataOf(1, 2, -5), birth).metrics).toEqual([{ alias: 2, value: 2 ** 32 - 5 }]);
  });

  it('defines the type of a metric whose first value does not fit it', () => {
    const birth = birthIn(
      encodeFields({ metrics: [{ name: 'rpm', alias: 1, datatype: 3, stringValue: '' }] }),
    );
    expect(decode(dataOf(1, 1, -5), birth).metrics).toEqual([
      { name: 'rpm', alias: 1, type: 'Int32', value: -5 },
    ]);
  });

  it('tells the alias 0 from none, and resolves no alias that it has twice', () => {
    const metrics = [
      { name: 'zero', alias: 0 },
      { name: 'none' },
      { name: 'a', alias: 1 },
      { name: 'b', alias: 1 },
    ];
    const data = encodeFields({ metrics: [{ alias: 0 }, {}, { alias: 1 }] });
    const names = decode(data, birthIn(encodeFields({ metrics }))).metrics.map(({ name }) => name);
    expect(names).toEqual(['zero', undefined, undefined]);
  });

  it('gives the members of a template their names and types', () => {
    const members = [
      { name: 'rpm', type: 'Int16', value: 0 },
      { name: 'on', alias: 8, type: 'Boolean', value: false },
    ];
    const birth = birthIn(
      encode({ metrics: [{ name: 'motor', alias: 7, type: 'Template', value: { metrics: members } }] }),
    );
    const templateValue = {
      metrics: [
        { name: 'rpm', intValue: 0xffff },
        { alias: 8, booleanValue: true },
      ],
    };
    const data = encodeFields({ metrics: [{ alias: 7, timestamp: 5, templateValue }] });
    expect(flatMetrics(decode(data, birth).metrics)).toEqual([
      { name: 'motor/rpm', timestamp: 5, type: 'Int16', value: -1 },
      { name: 'motor/on', alias: 8, timestamp: 5, type: 'Boolean', value: true },
    ]);
    expect(flatMetrics(decode(data).metrics)).toMatchObject([{ alias: 7, value: { metrics: [{}, {}] } }]);
  });
});

it('parses the topics of edge nodes and devices, and no others', () => {
  expect(parseTopic('spBv1.0/g/NDATA/e')).toEqual({ group: 'g', type: 'NDATA', edgeNode: 'e' });
  expect(parseTopic('spBv1.0/g/DCMD/e/d')).toEqual({ group: 'g', type: 'DCMD', edgeNode: 'e', device: 'd' });
  for (const rest of [
    'STATE/host',
    'g/NDATA/e/d',
    'g/DDATA/e',
    'g/DDATA/e/d/x',
    'g/DDATA/e/',
    '/NDATA/e',
    'g/DATA/e/d',
  ])
    expect(parseTopic(`spBv1.0/${rest}`), rest).toBeUndefined();
});
