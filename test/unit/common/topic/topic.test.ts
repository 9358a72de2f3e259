import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import {
  checkTopicName,
  isLimitError,
  matches,
  overlaps,
  PROTOCOL_TOPIC_LIMITS,
  parseFilter,
  TOPIC_ERROR,
  TOPIC_ERROR_TEXT,
  topicNameError,
} from '../../../../src/common/topic/topic.js';
import { ADVERSARIAL_FILTERS, ADVERSARIAL_TOPICS } from '../../../support/unit/common/topic/arbitrary.js';

const limits = { levelsMax: 4, levelBytesMax: 6, topicBytesMax: 12 };

function faultOf(check: ReturnType<typeof checkTopicName | typeof parseFilter>): number {
  return check.kind === 'invalid' ? check.fault : TOPIC_ERROR.none;
}

describe('topic names', () => {
  test.each([
    ['', TOPIC_ERROR.empty],
    ['a\0', TOPIC_ERROR.illFormed],
    ['a\ud800', TOPIC_ERROR.illFormed],
    ['\udc00\ud800', TOPIC_ERROR.illFormed],
    ['a/+', TOPIC_ERROR.wildcard],
    ['#', TOPIC_ERROR.wildcard],
    ['a#b', TOPIC_ERROR.wildcard],
    ['a/b/c/d', TOPIC_ERROR.none],
    ['////', TOPIC_ERROR.tooManyLevels],
    ['///', TOPIC_ERROR.none],
    ['1234567', TOPIC_ERROR.levelTooLong],
    ['1234567/a', TOPIC_ERROR.levelTooLong],
    ['éééé', TOPIC_ERROR.levelTooLong],
    ['123456/12345', TOPIC_ERROR.none],
    ['123456/123456', TOPIC_ERROR.tooLong],
  ])('%j is fault %i', (name, fault) => {
    expect(faultOf(checkTopicName(name, limits))).toBe(fault);
  });

  test('65,535 bytes are the end, whatever the settings say [MQTT-4.7.3-3]', () => {
    const endless = { levelsMax: 1e9, levelBytesMax: 1e9, topicBytesMax: 1e9 };
    expect(checkTopicName('x'.repeat(65_535), PROTOCOL_TOPIC_LIMITS).kind).toBe('ok');
    expect(checkTopicName('/'.repeat(65_535), PROTOCOL_TOPIC_LIMITS).kind).toBe('ok');
    expect(faultOf(checkTopicName('x'.repeat(65_536), endless))).toBe(TOPIC_ERROR.tooLong);
    expect(faultOf(checkTopicName('é'.repeat(32_768), endless))).toBe(TOPIC_ERROR.tooLong);
    expect(faultOf(parseFilter('é'.repeat(32_768), endless))).toBe(TOPIC_ERROR.tooLong);
  });

  test('only the named range of the bytes is looked at', () => {
    const bytes = Buffer.from('#\0ab+');
    expect(topicNameError(bytes, 2, 4, limits)).toBe(TOPIC_ERROR.none);
    expect(topicNameError(bytes, 2, 5, limits)).toBe(TOPIC_ERROR.wildcard);
    expect(topicNameError(bytes, 2, 2, limits)).toBe(TOPIC_ERROR.empty);
    expect(faultOf(parseFilter(bytes.toString('utf8', 1, 4), limits))).toBe(TOPIC_ERROR.illFormed);
  });

  test('every fault has its text, and says whether it is a limit', () => {
    expect(TOPIC_ERROR_TEXT).toHaveLength(Object.keys(TOPIC_ERROR).length);
    const limited = Object.entries(TOPIC_ERROR)
      .filter(([, fault]) => isLimitError(fault))
      .map(([name]) => name);
    expect(limited).toEqual(['tooLong', 'tooManyLevels', 'levelTooLong']);
    expect(checkTopicName('a/#')).toMatchObject({
      kind: 'invalid',
      why: expect.stringContaining('MQTT-3.3.2-2'),
    });
  });
});

describe('topic filters', () => {
  test.each(['a#', '#/', '#/a', 'a/#/b', 'a/b#', '##', '/##'])('%j misplaces # [MQTT-4.7.1-1]', filter => {
    expect(faultOf(parseFilter(filter))).toBe(TOPIC_ERROR.poundMisplaced);
  });

  test.each(['a+', '+a', 'a/+b', 'a/b+', '++', 'a/++/b', '+#'])('%j misplaces + [MQTT-4.7.1-2]', filter => {
    expect(faultOf(parseFilter(filter))).toBe(TOPIC_ERROR.plusMisplaced);
  });

  test('all awkward filters are valid, and all awkward topics', () => {
    for (const filter of ADVERSARIAL_FILTERS)
      expect(faultOf(parseFilter(filter)), filter).toBe(TOPIC_ERROR.none);
    for (const topic of ADVERSARIAL_TOPICS)
      expect(faultOf(checkTopicName(topic)), topic).toBe(TOPIC_ERROR.none);
  });

  test('a filter is valid if and only if the specification in words says so', async () => {
    const text = fc.string({ unit: fc.constantFrom('a', '/', '+', '#', 'é'), minLength: 1, maxLength: 8 });
    const inWords = (filter: string): boolean =>
      filter
        .split('/')
        .every((level, i, levels) =>
          level.includes('#')
            ? level === '#' && i === levels.length - 1
            : !level.includes('+') || level === '+',
        );
    await fc.assert(
      fc.property(text, filter => {
        expect(parseFilter(filter).kind !== 'invalid').toBe(inWords(filter));
        expect(checkTopicName(filter).kind === 'ok').toBe(!/[+#]/.test(filter));
      }),
    );
  });
});

describe('shared subscriptions', () => {
  test('the share prefix comes off', () => {
    expect(parseFilter('$share/g/a/+')).toEqual({
      kind: 'shared',
      group: 'g',
      ordered: false,
      filter: 'a/+',
    });
    expect(parseFilter('$oshare/g 1/#')).toEqual({
      kind: 'shared',
      group: 'g 1',
      ordered: true,
      filter: '#',
    });
    expect(parseFilter('$share/g//')).toEqual({ kind: 'shared', group: 'g', ordered: false, filter: '/' });
    expect(parseFilter('$share/g/$share/h/x')).toMatchObject({
      kind: 'shared',
      group: 'g',
      filter: '$share/h/x',
    });
  });

  test.each([
    ['$share/', TOPIC_ERROR.shareGroup],
    ['$share//a', TOPIC_ERROR.shareGroup],
    ['$share/+/a', TOPIC_ERROR.shareGroup],
    ['$share/g#/a', TOPIC_ERROR.shareGroup],
    ['$oshare//a', TOPIC_ERROR.shareGroup],
    ['$share/g', TOPIC_ERROR.shareFilter],
    ['$share/g/', TOPIC_ERROR.shareFilter],
    ['$oshare/g/', TOPIC_ERROR.shareFilter],
    ['$share/g/a#', TOPIC_ERROR.poundMisplaced],
    ['$share/g\0/a', TOPIC_ERROR.illFormed],
    ['$share/1234567/a', TOPIC_ERROR.levelTooLong],
    ['', TOPIC_ERROR.empty],
    ['a+', TOPIC_ERROR.plusMisplaced],
  ])('%j is refused with fault %i [MQTT-4.8.2-1] [MQTT-4.8.2-2]', (text, fault) => {
    expect(parseFilter(text, limits)).toMatchObject({ kind: 'invalid', fault });
  });

  test('what only looks like it is a plain filter', () => {
    for (const filter of ['$share', '$shared/g/a', '$SHARE/g/a', '/$share/g/a', '$oshare']) {
      expect(parseFilter(filter)).toEqual({ kind: 'plain', filter });
    }
  });

  test('limits hold for the filter without its prefix', () => {
    expect(parseFilter('$share/g/a/b/c/d', limits).kind).toBe('shared');
    expect(parseFilter('$share/g/a/b/c/d/e', limits)).toMatchObject({ fault: TOPIC_ERROR.tooManyLevels });
  });
});

// Examples of MQTT 5.0, sections 4.7.1 and 4.7.2, and what follows from them.
test.each([
  ['sport/tennis/player1/#', 'sport/tennis/player1', true],
  ['sport/tennis/player1/#', 'sport/tennis/player1/score/wimbledon', true],
  ['sport/#', 'sport', true],
  ['sport/#', 'sports', false],
  ['#', 'a/b', true],
  ['sport/tennis/+', 'sport/tennis/player1', true],
  ['sport/tennis/+', 'sport/tennis/player1/ranking', false],
  ['sport/+', 'sport', false],
  ['sport/+', 'sport/', true],
  ['+/+', '/finance', true],
  ['/+', '/finance', true],
  ['+', '/finance', false],
  ['#', '$SYS/x', false],
  ['+/monitor/Clients', '$SYS/monitor/Clients', false],
  ['$SYS/#', '$SYS/x', true],
  ['$SYS/monitor/+', '$SYS/monitor/Clients', true],
  ['ACCOUNTS', 'Accounts', false],
])('matches(%j, %j) is %j', (filter, topic, expected) => {
  expect(matches(filter, topic)).toBe(expected);
});

test('says that two filters overlap exactly if a topic matches both', () => {
  const paths = (levels: string[], depth: number): string[] =>
    depth === 1
      ? levels
      : [...levels, ...levels.flatMap(level => paths(levels, depth - 1).map(rest => `${level}/${rest}`))];
  const topics = paths(['a', '$b'], 3);
  const plain = paths(['a', '$b', '+'], 2);
  const filters = ['#', ...plain, ...plain.map(filter => `${filter}/#`)];
  for (const one of filters)
    for (const other of filters)
      expect(overlaps(one, other), `${one} ${other}`).toBe(
        topics.some(topic => matches(one, topic) && matches(other, topic)),
      );
});
