/** A bug that one connection meets in its handshake ends only that connection. */
import { describe, expect, it, vi } from 'vitest';
import { ProxyHeaderParser } from '../../../../../src/broker/transport/io/proxy-protocol.js';
import { TlsContext } from '../../../../../src/broker/transport/io/tls/tls-context.js';
import { FrameReader } from '../../../../../src/broker/transport/io/ws/ws-frames.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  isWeb,
  useListeners,
} from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { until } from '../transport.contract.js';

const { certificates, files, open } = useListeners();
const REPORTED = /^127.0.0.1: an internal error has ended the connection \(TypeError: a bug at /;

function bug(): never {
  throw new TypeError('a bug');
}

describe.each(IMPLEMENTATIONS)('an exception in %s is logged, and the next client is served', name => {
  if (isOnNode(name))
    it('in the PROXY header', async () => {
      const { refusal, pair } = await open(name, { proxyProtocol: true });
      const prologue = Buffer.from('PROXY UNKNOWN\r\n');
      vi.spyOn(ProxyHeaderParser.prototype, 'push').mockImplementationOnce(bug);
      expect(await refusal({ prologue })).toMatch(REPORTED);
      await pair({ prologue });
    });

  if (isOnNode(name) && isSecure(name))
    it.each(['prepare', 'identify'])('in the TLS handshake (%s)', async step => {
      const tls = { ...files, authorityFile: certificates.caFile };
      const { refusal, pair } = await open(name, { tls, requestClientCertificate: 'required' });
      vi.spyOn(TlsContext.prototype, step).mockImplementationOnce(bug);
      expect(await refusal({ tls: certificates.client })).toMatch(REPORTED);
      await pair({ tls: certificates.client });
    });

  if (isOnNode(name) && isWeb(name))
    it('in a WebSocket frame', async () => {
      const { pair, rejected } = await open(name);
      const { client } = await pair();
      vi.spyOn(FrameReader.prototype, 'read').mockImplementationOnce(bug);
      client.send(Buffer.from('x'));
      await until(() => client.socket.destroyed, 'the close');
      expect(rejected).toEqual([expect.stringMatching(REPORTED)]);
      await pair();
    });

  if (isWeb(name))
    it('in the WebSocket handshake', async () => {
      const { refusal, pair } = await open(name, { servesPagesOf: bug });
      expect(await refusal({ headers: { origin: 'null' } })).toMatch(REPORTED);
      await pair();
    });
});
