import { once } from 'node:events';
import { connect } from 'node:net';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ProxyHeaderParser } from '../../../../../src/broker/transport/io/proxy-protocol.js';
import { parseRange } from '../../../../../src/common/base/address.js';
import { u16, u32 } from '../../../../support/e2e/client/bytes.js';
import { cases } from '../../../../support/seed.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  useListeners,
} from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { until } from '../transport.contract.js';

const { open, files, certificates } = useListeners();

const tlv = (type: number, ...parts: Uint8Array[]) => {
  const value = Buffer.concat(parts);
  return Buffer.concat([Buffer.of(type), u16(value.length), value]);
};
const ssl = (flags: number, verify: number, name = Buffer.from('lämp')) =>
  tlv(0x20, Buffer.of(flags), u32(verify), tlv(0x21, Buffer.from('TLSv1.3')), tlv(0x22, name));

/** Returns a header for a client at 192.0.2.7. */
function header(tlvs: Uint8Array, command = 0x21): Buffer {
  const body = Buffer.concat([Buffer.of(192, 0, 2, 7, 192, 0, 2, 1, 16, 0, 7, 91), tlvs]);
  return Buffer.concat([
    Buffer.from('\r\n\r\n\0\r\nQUIT\n'),
    Buffer.of(command, 0x11),
    u16(body.length),
    body,
  ]);
}

function nameIn(bytes: Buffer): string | undefined {
  const result = new ProxyHeaderParser().push(bytes);
  if (result.kind !== 'header') throw new Error(`the header is not read: ${result.kind}`);
  return result.source?.commonName;
}

describe('a PROXY header', () => {
  it.each([
    ['a verified certificate', header(ssl(7, 0)), 'lämp'],
    [
      'a resumed session, after another TLV',
      header(Buffer.concat([tlv(4, Buffer.alloc(3)), ssl(5, 0)])),
      'lämp',
    ],
    ['a failed verification', header(ssl(7, 21)), undefined],
    ['no certificate', header(ssl(1, 0)), undefined],
    ['no TLS', header(ssl(6, 0)), undefined],
    ['a health check', header(ssl(7, 0), 0x20), undefined],
    ['a name outside of the TLV of TLS', header(tlv(0x22, Buffer.from('lamp'))), undefined],
    ['a TLV that is cut short', header(ssl(7, 0).subarray(0, -1)), undefined],
    ['a name with a null character', header(ssl(7, 0, Buffer.from('lamp\0x'))), undefined],
    ['a name that is not UTF-8', header(ssl(7, 0, Buffer.of(0xff))), undefined],
  ])('with %s', (_, bytes, name) => expect(nameIn(bytes)).toBe(name));

  it('is read whatever its TLVs hold', async () => {
    const small = fc.uint8Array({ max: 3, maxLength: 12 });
    const holds = fc.property(small, bytes => nameIn(header(tlv(0x20, bytes))) === undefined);
    await fc.assert(holds, { numRuns: cases(200) });
  });
});

it.each(IMPLEMENTATIONS.filter(isOnNode))('the name counts only from a listed proxy (%s)', async name => {
  const certificateVia = async (...ranges: string[]) => {
    const proxyCertificatesFrom = ranges.map(text => parseRange(text)!);
    const { pair } = await open(name, { proxyProtocol: true, proxyCertificatesFrom });
    const { socket } = (await pair({ prologue: header(ssl(7, 0)) })).server;
    expect(socket.remoteAddress).toBe('192.0.2.7');
    return socket.certificate?.commonName;
  };
  expect(await certificateVia('10.0.0.1', '127.0.0.0/8')).toBe('lämp');
  expect(await certificateVia('192.0.2.0/24')).toBeUndefined();
  expect(await certificateVia()).toBeUndefined();
});

it.each(IMPLEMENTATIONS.filter(isOnNode).filter(isSecure))(
  'a client never gets the certificate of a listed proxy that reports on TLS (%s)',
  async name => {
    const tls = { ...files, authorityFile: certificates.caFile };
    const namesVia = async (range: string, prologues: Buffer[]) => {
      const { pair } = await open(name, {
        tls,
        requestClientCertificate: 'required',
        proxyProtocol: true,
        proxyCertificatesFrom: [parseRange(range)!],
      });
      const names = [];
      for (const prologue of prologues)
        names.push(
          (await pair({ prologue, tls: certificates.client })).server.socket.certificate?.commonName,
        );
      return names;
    };
    const unproved = [ssl(1, 0), ssl(7, 18), ssl(0, 0), ssl(7, 0, Buffer.alloc(0))].map(one => header(one));
    // HAProxy sends LOCAL for a client of a Unix socket.
    unproved.push(header(ssl(1, 0), 0x20));
    expect(await namesVia('127.0.0.1', unproved)).toEqual(unproved.map(() => undefined));
    // A proxy that passes the client's own handshake on says nothing about TLS.
    expect(await namesVia('127.0.0.1', [header(ssl(7, 0)), header(Buffer.alloc(0))])).toEqual([
      'lämp',
      'device-7',
    ]);
    expect(await namesVia('10.0.0.1', [header(ssl(1, 0))])).toEqual(['device-7']);
  },
);

it.each(IMPLEMENTATIONS.filter(isSecure).filter(isOnNode))(
  "a proxy's health check is no failed handshake, but a client that leaves is one (%s)",
  async name => {
    const { listener, rejected } = await open(name, { proxyProtocol: true });
    for (const command of [0x20, 0x21]) {
      const socket = connect(listener.port, '127.0.0.1').end(header(Buffer.alloc(0), command));
      await once(socket.resume(), 'close');
      await until(() => listener.connections === 0, 'the close');
    }
    await until(() => rejected.some(line => line.startsWith('192.0.2.7')), 'the refusal');
    expect(rejected).toHaveLength(1);
  },
);
