/** Secrets stay out of errors and printed configurations, and are read as people save them. */
import { Readable } from 'node:stream';
import * as fc from 'fast-check';
import { SignJWT } from 'jose';
import { describe, expect, it, onTestFinished } from 'vitest';
import { stringify } from 'yaml';
import { readToken } from '../../../../src/admin/api/io/token.js';
import { readClusterKeys } from '../../../../src/broker/config/cluster.js';
import { type ConfigInput, loadConfig, withoutSecrets } from '../../../../src/broker/config/config.js';
import { readSecrets } from '../../../../src/integrations/connector/io/secrets.js';
import { readLine } from '../../../../src/program/cli/prompt.js';
import { suggestionFor, withoutOptionValue } from '../../../../src/program/cli/suggestions.js';
import { checkListenerFiles } from '../../../../src/program/node/threads/listeners.js';
import { makeCertificates, protectKey, removeCertificates } from '../../../support/e2e/certificates.js';
import { cases } from '../../../support/seed.js';
import { fileWith, startRig } from '../../../support/unit/broker/auth/chain/rig.js';

const load = (input: Partial<ConfigInput>) => loadConfig({ set: [], env: {}, ...input });

/** Returns all that `check-config` would print. */
function printed(input: Partial<ConfigInput>): string {
  try {
    return JSON.stringify(withoutSecrets(load(input)));
  } catch (error) {
    expect(error).toHaveProperty('code', expect.stringMatching(/^SHOAL_CONFIG_/));
    return (error as Error).message;
  }
}

describe('no secret is printed', () => {
  const link = {
    kind: 'http',
    url: 'http://me:HUSH@h/a?key=HUSH',
    headers: { authorization: 'Bearer HUSH' },
    body: { key: 'HUSH' },
  };
  const WHOLE = {
    cluster: { port: 7000, key: 'HUSH' },
    auth: { anonymous: false, login: [link, { kind: 'jwt', jwksUrl: 'https://me:HUSH@h/keys' }] },
    events: { webhook: { timeoutMs: 500, url: 'http://me:HUSH@h/hook', token: 'HUSH' } },
    bridges: { up: { url: 'mqtt://h', keepAliveSeconds: 9, password: 'HUSH', topics: [{ filter: '#' }] } },
  };

  /** The slips of somebody who edits a line of YAML. */
  const SLIPS: ((line: string) => string)[] = [
    () => '',
    line => `  ${line}`,
    line => line.replace(/^ {2}/, ''),
    line => line.replace(/^( *)/, '$1- '),
    line => line.replace('- ', '  '),
    line => line.replace(': ', ':'),
    line => line.replace(': ', '='),
    line => line.replace(/^( *)\w/, '$1'),
    line => line.replace(/^( *)(\w+): (.*)/, '$1$2: { $2:$3 }'),
    ...[...'*!&|>@%"[{', '!!', '!a!', '"\\U'].map(sign => (line: string) => line.replace(': ', `: ${sign}`)),
  ];

  it('whatever slip a file has', { tags: 'long' }, async () => {
    const lines = stringify(WHOLE).split('\n');
    expect(printed({ file: fileWith(lines.join('\n')) })).toContain('"keepAliveSeconds":9');
    const slip = fc.tuple(fc.nat(lines.length - 1), fc.constantFrom(...SLIPS));
    const texts = fc
      .array(slip, { minLength: 1, maxLength: 2 })
      .map(slips =>
        lines
          .map((line, at) =>
            slips.reduce((text, [place, change]) => (place === at ? change(text) : text), line),
          )
          .join('\n'),
      );
    await fc.assert(
      fc.property(texts, text => !printed({ file: fileWith(text) }).includes('HUSH')),
      { numRuns: cases(150) },
    );
  });

  it.each([
    ['HUSH', 'is a text, allowed is a mapping of keys'],
    ['bridges:\n  - password: HUSH', 'bridges is a list (from'],
    ['events:\n  webhook: http://h/HUSH', 'events.webhook is a text (from'],
    ['auth:\n  login: [{ kind: jwt, secret: *HUSH }]', 'line 2: An alias has no anchor'],
    ['cluster:\n  key: *HUSH', 'line 2: An alias has no anchor'],
    ['cluster:\n  port: { key: HUSH }', 'cluster.port is a mapping (from'],
    ['auth:\n  login: [{ kind: jwt, secret:HUSH }]', '"secret:(not shown)"'],
  ])('for the file %j', (text, fault) => {
    const message = printed({ file: fileWith(text) });
    expect([message.includes(fault), message.includes('HUSH')], message).toEqual([true, false]);
  });

  it.each([
    'HUSH',
    '=HUSH',
    'cluster.key HUSH',
    'cluster.key:HUSH=',
    'cluster.port=1 cluster.key=HUSH',
    'cluster.seeds=mqtt://me:HUSH@h:1',
    'cluster.advertise=me:HUSH@h',
    'listeners.tcp.host=me:HUSH@h',
    'listeners.tls.keyFile=-----BEGIN PRIVATE KEY-----HUSH',
    'node.zone=http://me:HUSH@h',
    'node.zone=me:HUSH@h',
    'auth={login: [{kind: http, headers: {key: HUSH}}]}',
    'auth.login=[{kind: http, url: "http://me:1/HUSH@h", body: {key:HUSH}}]',
    'auth.login=[{kind: http, url: "http://h", headers: {key:Bearer HUSH}}]',
    'bridges.up.url=mqtt://me:HUSH@h',
  ])('for the setting %s', setting => {
    expect(printed({ set: [setting] })).not.toContain('HUSH');
    const [, key, value] = /^([\w.]+)=(.*)/.exec(setting) ?? [];
    if (key === undefined) return;
    expect(printed({ env: { [`SHOALMQ_${key.replaceAll('.', '__')}`]: value } })).not.toContain('HUSH');
    expect(printed({ values: { [key]: value } })).not.toContain('HUSH');
  });

  it('for a key that is given as an option', () => {
    const complaint = "error: unknown option '--cluster-key=HUSH'\n";
    expect(withoutOptionValue(complaint)).toBe("error: unknown option '--cluster-key'\n");
    expect(suggestionFor(complaint, [])).toBe('--set cluster.key=VALUE');
  });
});

describe('a secret', () => {
  const SECRET = 'ein Schlüssel 上 of more than 32 bytes';
  const utf16 = (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le');
  const FORMS: [string, (text: string) => string | Buffer][] = [
    ['no line end', text => text],
    ['a byte-order mark', text => `\ufeff${text}\n`],
    ['CRLF', text => `${text}\r\n`],
    ['empty last lines', text => `${text}\r\n\r\n \n`],
    ['UTF-16 LE', text => utf16(`${text}\r\n`)],
    ['UTF-16 BE', text => utf16(`${text}\r\n`).swap16()],
  ];
  const bridgePassword = async (passwordFile: string) =>
    (await readSecrets('up', { passwordFile } as never)).password;

  it.each([...FORMS, ['an empty first line', (text: string) => `\n${text}\n`] as const])(
    'in a file with %s works',
    async (_, save) => {
      const file = fileWith(save(SECRET));
      const rig = await startRig({ login: [{ kind: 'jwt', secretFile: file }] });
      const token = await new SignJWT({}).setProtectedHeader({ alg: 'HS256' }).sign(Buffer.from(SECRET));
      expect((await rig.login('ann', token)).code).toBe(0);
      expect(await bridgePassword(file)).toBe(SECRET);
      expect(await readClusterKeys(load({ values: { 'cluster.keyFile': file } }))).toEqual([SECRET]);
      expect(readToken(fileWith(save('key:secret')))).toBe('key:secret');

      const certificates = makeCertificates();
      onTestFinished(() => removeCertificates(certificates));
      protectKey(certificates, fileWith(SECRET));
      const { certFile, keyFile } = certificates;
      const tls = Object.entries({ enabled: true, certFile, keyFile, passphraseFile: file });
      await checkListenerFiles(load({ set: tls.map(([key, value]) => `listeners.tls.${key}=${value}`) }));
    },
  );

  it.each(FORMS)('that is piped in with %s works, also byte by byte', async (_, save) => {
    const bytes = Buffer.from(save(SECRET));
    for (const chunks of [[bytes], [...bytes].map(byte => Buffer.of(byte))])
      expect(await readLine(Readable.from(chunks))).toBe(SECRET);
  });

  it('in an old code page is refused with the cause', async () => {
    const bytes = Buffer.from('Schlüssel\n', 'latin1');
    await expect(readLine(Readable.from([bytes]))).rejects.toThrow('save the file as UTF-8');
    await expect(bridgePassword(fileWith(bytes))).rejects.toThrow('save the file as UTF-8');
  });
});
