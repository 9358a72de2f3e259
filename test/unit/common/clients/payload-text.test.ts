import { expect, it } from 'vitest';
import { escapedText } from '../../../../src/common/clients/payload-text.js';

it.each([
  [Buffer.from('{"é":21.5}\0'), '{"é":21.5}\\x00'],
  [Buffer.from('1\0\0\0'), '1\\x00\\x00\\x00'],
  [Buffer.from('21.5°C', 'latin1'), '21.5\\xb0C'],
  [Buffer.from('text \xed\xa0\x80'.padStart(40), 'latin1'), `${'text '.padStart(37)}\\xed\\xa0\\x80`],
  [Buffer.of(0, 255, 16), undefined],
  [Buffer.of(0, 0), undefined],
  [Buffer.from('\x08\x96\x01\x12\x0btemperature\x18\x02', 'latin1'), undefined],
])('shows %j as %j', (bytes, text) => {
  expect(escapedText(bytes)).toBe(text);
});
