/** The commands take sizes and times as the configuration does. */
import type { Command } from 'commander';
import { expect, it } from 'vitest';
import {
  changeSettings,
  NO_SETTINGS,
  textOfValue,
  valueOfText,
} from '../../../../src/broker/tenants/settings.js';
import { byteCount, durationSeconds } from '../../../../src/program/cli/arguments.js';
import { commandLine } from '../../../../src/program/cli/command-line.js';

const withChildren = (command: Command): Command[] => [command, ...command.commands.flatMap(withChildren)];

it.each([
  ['duration', { '5m': 300, '5min': 300, '1.5h': 5_400 }],
  ['seconds', { 0: 0, 90: 90, '1h': 3_600 }],
  ['ms', { 500: 500, '1.5 s': 1_500 }],
  ['size', { 7: 7, '2kB': 2_000, '512M': 512e6, '512Mi': 2 ** 29, '1.1GiB': 1_181_116_006 }],
])('each option with <%s> takes units', (name, amounts) => {
  const options = withChildren(commandLine()).flatMap(({ options }) =>
    options.filter(({ flags }) => flags.endsWith(`<${name}>`)),
  );
  expect(options).not.toEqual([]);
  for (const { flags, parseArg } of options)
    for (const [text, value] of Object.entries(amounts))
      expect(parseArg!(text, 0), `${flags}: ${text}`).toBe(value);
});

it('an unclear amount is refused, with the forms that are taken', () => {
  for (const text of ['15', '0s', '1M', '500ms', '1,5h'])
    expect(() => durationSeconds(text), text).toThrow('5 min');
  for (const text of ['1.000', '0.0001k', '5i', '5min']) expect(() => byteCount(text), text).toThrow('10 MB');
  const quotas = { queuedBytesMax: valueOfText('queuedBytesMax', '1,5GB') };
  expect(changeSettings(NO_SETTINGS, { quotas })).toContain('a size such as 10 MB');
});

it('a list of filters is read as it is printed, and is checked', () => {
  const read = (text: string) => valueOfText('conflatedTopics', text);
  expect(read('a/#, b/+')).toEqual(['a/#', 'b/+']);
  for (const filters of [[], ['5'], ['a,b', 'c'], ['[a]/#'], [' a']])
    expect(read(textOfValue(filters))).toEqual(filters);
  for (const text of ['a/#/b', '$share/g/a', 'a,', '[1]', '[a'])
    expect(changeSettings(NO_SETTINGS, { features: { conflatedTopics: read(text) } }), text).toContain(
      'filters',
    );
});
