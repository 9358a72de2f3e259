import { expect, it } from 'vitest';
import { CONNECT } from '../../../../src/broker/codec/codec.js';
import { parseControl } from '../../../../src/broker/codec/control.js';
import { encodeConnect } from '../../../../src/integrations/connector/packets.js';

it.each([
  {},
  { username: 'MQTT' },
  { username: 'ann', password: 'pä' },
  { password: 'pä' },
  { password: '' },
])('writes a CONNECT with the credentials %j', (credentials: { username?: string; password?: string }) => {
  const limits = { keepAliveSeconds: 30, sessionExpirySeconds: 60, receiveMax: 10, packetBytesMax: 1000 };
  const request = { version: 5, isBridge: true, clientId: 'b', cleanStart: false, willTopic: 'w' } as const;
  const bytes = encodeConnect({ ...request, ...limits, ...credentials });
  const { username: userName = null, password } = credentials;
  expect(parseControl(CONNECT, 0, bytes, 2, bytes.length)).toMatchObject({
    packet: { clientId: 'b', userName, password: password === undefined ? null : Buffer.from(password) },
  });
});
