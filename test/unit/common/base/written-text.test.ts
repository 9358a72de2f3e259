import { describe, expect, it } from 'vitest';
import { UNREADABLE, unquoted, writtenPem, writtenText } from '../../../../src/common/base/written-text.js';

const TEXT = 'user jörg\ntopic read haus/küche\n';

describe('writtenText', () => {
  it.each([
    ['UTF-8', Buffer.from(TEXT)],
    ['UTF-8 with mark', Buffer.from(`\ufeff${TEXT}`)],
    ['UTF-16 LE with mark', Buffer.from(`\ufeff${TEXT}`, 'utf16le')],
    ['UTF-16 BE with mark', Buffer.from(`\ufeff${TEXT}`, 'utf16le').swap16()],
    ['CRLF', Buffer.from(TEXT.replaceAll('\n', '\r\n'))],
    ['CR', Buffer.from(TEXT.replaceAll('\n', '\r'))],
  ])('reads %s', (_, bytes) => {
    expect(writtenText(bytes)).toBe(TEXT);
  });

  it('marks each line of UTF-16 without a byte-order mark, so that no parser takes it for other text', () => {
    for (const bytes of [Buffer.from('ann\nbob', 'utf16le'), Buffer.from('ann\nbob', 'utf16le').swap16()])
      expect(writtenText(bytes).split('\n')).toEqual(Array(2).fill(expect.stringContaining(UNREADABLE)));
  });

  it('marks what is no text, and leaves the rest as it is', () => {
    expect(writtenText(Buffer.from('a\nk\xfcche é\n', 'latin1'))).toBe(
      `a\nk${UNREADABLE}che ${UNREADABLE}\n`,
    );
    expect(writtenText(Buffer.from('\ufeffa', 'utf16le').subarray(0, 3))).toBe(UNREADABLE);
    expect(writtenText(Buffer.alloc(0))).toBe('');
  });
});

describe('unquoted', () => {
  it.each([
    ['"alice"', 'alice'],
    ["'alice b'", 'alice b'],
    ['“alice”', 'alice'],
    ['„alice“', 'alice'],
    ["'t Hooft", "'t Hooft"],
    ['"a" "b"', '"a" "b"'],
    ['""', '""'],
    ['"', '"'],
    ['', ''],
  ])('%s is %s', (text, meant) => {
    expect(unquoted(text)).toBe(meant);
  });
});

describe('writtenPem', () => {
  const body = 'QUJD'.repeat(16);
  const pem = `-----BEGIN CERTIFICATE-----\n${body}\n${body}\n-----END CERTIFICATE-----\n`;
  const key = `-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n${body}\n-----END RSA PRIVATE KEY-----\n`;

  it.each([
    ['as it is', (text: string) => Buffer.from(text)],
    ['with a mark', (text: string) => Buffer.from(`\ufeff${text}`)],
    ['in UTF-16', (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le')],
    ['with CR', (text: string) => Buffer.from(text.replaceAll('\n', '\r'))],
    ['indented, as in YAML', (text: string) => Buffer.from(text.replace(/^/gm, '  '))],
    ['in quotes', (text: string) => Buffer.from(`"${text.trim()}"`)],
    ['with empty lines', (text: string) => Buffer.from(text.replaceAll('\n', '\n\n'))],
    ['below other text', (text: string) => Buffer.from(`subject: CN = a\n${text}`)],
  ])('takes one %s', (_, save) => {
    expect(writtenPem(save(pem + key)).toString()).toBe(pem + key);
  });

  it('leaves what is no PEM alone', () => {
    const der = Buffer.from([0x30, 0x82, 0x01, 0x0a, 0, 1, 2]);
    expect(writtenPem(der)).toBe(der);
  });
});
