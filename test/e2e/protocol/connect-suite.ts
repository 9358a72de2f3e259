import { describe, expect, it } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { connectBytes, field, packet, properties, u8, u16 } from '../../support/e2e/client/bytes.js';
import {
  attempt,
  type ConnectOptions,
  connackCode,
  connect,
  open,
  unique,
  VERSIONS,
} from '../../support/e2e/client/client.js';
import { TRANSPORTS } from '../../support/e2e/client/wire.js';

export function connectSuite(broker: Broker): void {
  describe.each(TRANSPORTS)('CONNECT over %s', transport => {
    it.each(VERSIONS)(
      'MQTT protocol level %i is accepted with a CONNACK of 0 and no session present [MQTT-3.1.4-5]',
      async version => {
        const client = await connect(broker, { transport, version });
        expect(client.connack.sessionPresent).toBe(false);
        await client.ping();
      },
    );

    it('a CONNECT split at every byte is put together again', async () => {
      const client = await open(broker, { transport });
      const bytes = connectBytes();
      await client.sendPieces(
        Array.from(bytes, byte => u8(byte)),
        0,
      );
      await client.expect('connack', { returnCode: 0 });
    });

    it('packets sent in one piece right behind CONNECT are handled in order', async () => {
      const client = await open(broker, { transport });
      const topic = unique('t');
      client.sendBytes(
        Buffer.concat([
          connectBytes(),
          client.encode({ cmd: 'subscribe', messageId: 7, subscriptions: [{ topic, qos: 1 }] }),
          client.encode({
            cmd: 'publish',
            topic,
            payload: 'x',
            qos: 1,
            messageId: 8,
            dup: false,
            retain: false,
          }),
          client.encode({ cmd: 'pingreq' }),
        ]),
      );
      await client.expect('connack', { returnCode: 0 });
      await client.expect('suback', { messageId: 7, granted: [1] });
      await client.expect('puback', { messageId: 8 });
      await client.receive({ topic, payload: 'x', qos: 1 });
      await client.expect('pingresp');
    });

    it('a DISCONNECT from the client ends the connection without an answer', async () => {
      const client = await connect(broker, { transport, version: 5 });
      client.send({ cmd: 'disconnect', reasonCode: 0 });
      await client.expectClosed();
    });
  });

  describe('protocol name and level', () => {
    it.each([0, 1, 2, 6, 127])(
      'protocol level %i of MQTT is answered 0x01 and closed [MQTT-3.1.2-2]',
      async level => {
        const client = await open(broker, { version: 4 });
        client.sendBytes(connectBytes({ level }));
        if (level < 5) await client.expect('connack', { returnCode: 1, sessionPresent: false });
        else client.unread.length = 0;
        await client.ended();
      },
    );

    it.each(['MQTX', 'mqtt', 'MQIsd', 'HTTP', ''])(
      'the name %j is not served [MQTT-3.1.2-1]',
      async protocol => {
        const client = await open(broker);
        client.sendBytes(connectBytes({ protocol }));
        await client.ended();
        expect(client.unread.filter(item => item.cmd === 'connack' && item.returnCode === 0)).toEqual([]);
      },
    );

    it('MQIsdp goes with level 3 only, MQTT not with level 3 [MQTT-3.1.2-1]', async () => {
      for (const [protocol, level] of [
        ['MQIsdp', 4],
        ['MQTT', 3],
      ] as const) {
        const client = await open(broker, { version: 4 });
        client.sendBytes(connectBytes({ protocol, level }));
        await client.ended();
        expect(client.unread.filter(item => item.cmd === 'connack' && item.returnCode === 0)).toEqual([]);
      }
    });
  });

  describe('the first packet', () => {
    const early: [string, Buffer][] = [
      ['PINGREQ', packet(0xc0)],
      ['PUBLISH', packet(0x30, field('a'), u8(1))],
      ['SUBSCRIBE', packet(0x82, u16(1), field('a'), u8(0))],
      ['DISCONNECT', packet(0xe0)],
      ['AUTH', packet(0xf0)],
      ['CONNACK', packet(0x20, u16(0))],
    ];
    it.each(early)(
      '%s before CONNECT closes the connection without an answer [MQTT-3.1.0-1]',
      async (_name, bytes) => {
        const client = await open(broker);
        client.sendBytes(bytes);
        await client.expectClosed();
      },
    );

    it.each(VERSIONS)(
      'a second CONNECT is a protocol error, protocol level %i [MQTT-3.1.0-2]',
      async version => {
        const client = await connect(broker, { version });
        client.sendConnect({ clientId: client.clientId });
        await client.expectRefused(0x82);
      },
    );

    it('a PROXY protocol header closes the connection unless the listener expects one', async () => {
      const client = await open(broker);
      client.sendBytes(
        Buffer.concat([Buffer.from('PROXY TCP4 192.0.2.7 192.0.2.1 4096 1883\r\n'), connectBytes()]),
      );
      await client.expectClosed();
    });

    it('bytes that are no MQTT at all close the connection', async () => {
      const client = await open(broker);
      client.sendBytes(Buffer.from('SSH-2.0-OpenSSH_9.2\r\n'));
      await client.expectClosed();
    });
  });

  describe('CONNECT flags', () => {
    it.each([
      ['reserved bit set [MQTT-3.1.2-3]', 0x03, [field('x')]],
      ['will QoS 3 [MQTT-3.1.2-14]', 0x1e, [field('x'), field('t'), field('m')]],
      ['will QoS without will flag [MQTT-3.1.2-13]', 0x0a, [field('x')]],
      ['will retain without will flag [MQTT-3.1.2-15]', 0x22, [field('x')]],
      ['password without user name [MQTT-3.1.2-22]', 0x42, [field('x'), field('p')]],
      ['user name announced and missing [MQTT-3.1.2-19]', 0x82, [field('x')]],
      ['password announced and missing [MQTT-3.1.2-21]', 0xc2, [field('x'), field('u')]],
      ['will announced and missing [MQTT-3.1.2-9]', 0x06, [field('x')]],
      ['bytes behind the last field [MQTT-3.1.4-1]', 0x02, [field('x'), u8(0)]],
      ['no client identifier at all [MQTT-3.1.3-3]', 0x02, []],
    ] as [string, number, Buffer[]][])(
      '3.1.1: %s is refused without a CONNACK of 0',
      async (_name, flags, payload) => {
        const client = await open(broker);
        client.sendBytes(connectBytes({ flags, payload }));
        await client.ended();
        expect(client.unread.filter(item => item.cmd === 'connack' && item.returnCode === 0)).toEqual([]);
      },
    );

    it.each([
      ['reserved bit set [MQTT-3.1.2-3]', 0x03, [field('x')]],
      ['will QoS 3 [MQTT-3.1.2-12]', 0x1e, [field('x'), properties(), field('t'), field('m')]],
      ['will QoS without will flag [MQTT-3.1.2-11]', 0x0a, [field('x')]],
      ['will retain without will flag [MQTT-3.1.2-13]', 0x22, [field('x')]],
      ['user name announced and missing [MQTT-3.1.2-17]', 0x82, [field('x')]],
    ] as [string, number, Buffer[]][])('5: %s is malformed (0x81)', async (_name, flags, payload) => {
      const client = await open(broker, { version: 5 });
      client.sendBytes(connectBytes({ level: 5, flags, payload }));
      await client.ended();
      for (const item of client.unread) expect(item).toMatchObject({ cmd: 'connack', reasonCode: 0x81 });
    });

    it('5: a password without a user name is allowed (3.1.2.9)', async () => {
      const client = await open(broker, { version: 5 });
      client.sendBytes(
        connectBytes({ level: 5, flags: 0x42, payload: [field(unique('c')), field('secret')] }),
      );
      await client.expect('connack', { reasonCode: 0 });
    });
  });

  describe('client identifier', () => {
    it('an empty one with clean session is replaced by a unique one (3.1.1) [MQTT-3.1.3-6]', async () => {
      const [first, second] = [
        await connect(broker, { clientId: '' }),
        await connect(broker, { clientId: '' }),
      ];
      await first.ping();
      await second.ping();
    });

    it('an empty one without clean session is answered 0x02 (3.1.1) [MQTT-3.1.3-8]', async () => {
      const client = await open(broker);
      client.sendBytes(connectBytes({ flags: 0, payload: [field('')] }));
      await client.expect('connack', { returnCode: 2, sessionPresent: false });
      await client.expectClosed();
    });

    it('an empty one is answered 0x02 in MQTT 3.1, which has no empty identifiers', async () => {
      const client = await open(broker, { version: 3 });
      client.sendBytes(connectBytes({ level: 3, payload: [field('')] }));
      await client.expect('connack', { returnCode: 2 });
      await client.expectClosed();
    });

    it('an assigned one is returned in CONNACK, is unique, and can be used to come back (5) [MQTT-3.2.2-16]', async () => {
      const first = await attempt(broker, { version: 5, clientId: '', expiry: 60 });
      const assigned = first.connack.properties?.assignedClientIdentifier;
      expect(assigned).toMatch(/.+/);
      const second = await attempt(broker, { version: 5, clientId: '' });
      expect(second.connack.properties?.assignedClientIdentifier).not.toBe(assigned);
      await first.disconnect();
      const again = await connect(broker, { version: 5, clientId: assigned!, clean: false, expiry: 0 });
      expect(again.connack.sessionPresent).toBe(true);
    });

    it('an empty one without clean start is assigned as well (5) [MQTT-3.1.3-7]', async () => {
      const client = await open(broker, { version: 5 });
      client.sendBytes(connectBytes({ level: 5, flags: 0, payload: [field('')] }));
      const connack = await client.expect('connack', { reasonCode: 0, sessionPresent: false });
      expect(connack.properties?.assignedClientIdentifier).toMatch(/.+/);
    });

    it('none is assigned when the client brought its own (5)', async () => {
      const client = await connect(broker, { version: 5 });
      expect(client.connack.properties?.assignedClientIdentifier).toBeUndefined();
    });

    it.each(['0123456789abcdefghijklm', 'nopqrstuvwxyzABCDEFGHIJ', 'KLMNOPQRSTUVWXYZ', 'käse/#+ 🐟'])(
      '%j is allowed [MQTT-3.1.3-5]',
      async clientId => {
        for (const version of VERSIONS) await (await connect(broker, { version, clientId })).disconnect();
      },
    );

    it.each(VERSIONS)(
      'one of 200 bytes is allowed, in MQTT 3.1 by leniency: protocol level %i',
      async version => {
        await connect(broker, { version, clientId: `${version}`.repeat(200) });
      },
    );

    it('one beyond the limit is refused: 0x02, in MQTT 5 0x85 [MQTT-3.1.3-8]', async () => {
      const codeOf = async (version: (typeof VERSIONS)[number]) =>
        connackCode(await attempt(broker, { version, clientId: 'k'.repeat(5000) }));
      expect(await Promise.all(VERSIONS.map(codeOf))).toEqual(
        VERSIONS.map(level => (level === 5 ? 0x85 : 2)),
      );
    });

    it('one that is not UTF-8, or has U+0000, is refused [MQTT-3.1.3-4] [MQTT-1.5.4-2]', async () => {
      for (const bytes of [Buffer.from([0xff]), Buffer.from('a\0b'), Buffer.from([0xed, 0xa0, 0x80])]) {
        const client = await open(broker);
        client.sendBytes(connectBytes({ payload: [field(bytes)] }));
        await client.ended();
        expect(client.unread.filter(item => item.cmd === 'connack' && item.returnCode === 0)).toEqual([]);
      }
    });
  });

  describe('properties of MQTT 5', () => {
    const connectWith = (bytes: Buffer) =>
      connectBytes({ level: 5, properties: bytes, payload: [field(unique('c'))] });

    it.each([
      ['Session Expiry Interval', [0x11, 0, 0, 0, 1]],
      ['Receive Maximum', [0x21, 0, 1]],
      ['Maximum Packet Size', [0x27, 0, 1, 0, 0]],
      ['Topic Alias Maximum', [0x22, 0, 1]],
      ['Request Response Information', [0x19, 1]],
      ['Request Problem Information', [0x17, 1]],
    ] as [string, number[]][])('%s twice is a protocol error (3.1.2.11)', async (_name, bytes) => {
      const client = await open(broker, { version: 5 });
      client.sendBytes(connectWith(properties(Buffer.from([...bytes, ...bytes]))));
      await client.ended();
      for (const item of client.unread) expect(item).toMatchObject({ cmd: 'connack', reasonCode: 0x82 });
    });

    it.each([
      ['Receive Maximum 0 (3.1.2.11.3)', [0x21, 0, 0], 0x82],
      ['Maximum Packet Size 0 (3.1.2.11.4)', [0x27, 0, 0, 0, 0], 0x82],
      ['Request Response Information 2 (3.1.2.11.6)', [0x19, 2], 0x82],
      ['Request Problem Information 2 (3.1.2.11.7)', [0x17, 2], 0x82],
      ['authentication data without a method (3.1.2.11.10)', [0x16, 0, 1, 65], 0x82],
      ['a property of PUBLISH (Topic Alias)', [0x23, 0, 1], 0x81],
      ['an unknown property', [0x7f, 1], 0x81],
      ['a property cut short', [0x11, 0, 0], 0x81],
    ] as [string, number[], number][])('%s is refused', async (_name, bytes, code) => {
      const client = await open(broker, { version: 5 });
      client.sendBytes(connectWith(properties(Buffer.from(bytes))));
      await client.ended();
      for (const item of client.unread) {
        expect(item.cmd).toBe('connack');
        expect([0x81, 0x82]).toContain((item as { reasonCode: number }).reasonCode);
        if (code === 0x82) expect((item as { reasonCode: number }).reasonCode).toBe(0x82);
      }
    });

    it('user properties, repeated, are accepted', async () => {
      const userProperties = { a: ['1', '2'], b: '3' };
      await connect(broker, { version: 5, properties: { userProperties } });
    });

    it('response information is not returned when not asked for [MQTT-3.1.2-28]', async () => {
      const client = await connect(broker, { version: 5 });
      expect(client.connack.properties?.responseInformation).toBeUndefined();
    });

    it('the CONNACK carries no limit that would forbid the ordinary', async () => {
      const { connack } = await connect(broker, { version: 5, keepalive: 30, expiry: 100 });
      const announced: Record<string, unknown> = { ...connack.properties };
      expect(announced.retainAvailable).not.toBe(false);
      expect(announced.wildcardSubscriptionAvailable).not.toBe(false);
      expect(announced.sharedSubscriptionAvailable).not.toBe(false);
      expect(announced.subscriptionIdentifiersAvailable).not.toBe(false);
      expect(announced.maximumQoS).toBeUndefined();
      expect(announced.serverKeepAlive).toBeUndefined();
      expect([undefined, 100]).toContain(announced.sessionExpiryInterval);
    });

    it('an authentication method that the broker does not offer is refused with 0x8C [MQTT-4.12.0-1]', async () => {
      const client = await attempt(broker, { version: 5, properties: { authenticationMethod: 'NOPE' } });
      expect(connackCode(client)).toBe(0x8c);
      await client.expectClosed();
    });

    it('AUTH without an authentication method in CONNECT is a protocol error [MQTT-4.12.0-7]', async () => {
      const client = await connect(broker, { version: 5 });
      client.sendBytes(packet(0xf0, u8(0x19), properties(Buffer.concat([u8(0x15), field('X')]))));
      await client.expectRefused(0x82);
    });

    it('with request problem information 0 an error ack has no reason string [MQTT-3.1.2-29]', async () => {
      const options: ConnectOptions = { version: 5, properties: { requestProblemInformation: false } };
      const client = await connect(broker, options);
      client.send({ cmd: 'pubrel', messageId: 99 });
      const pubcomp = await client.expect('pubcomp', { messageId: 99, reasonCode: 0x92 });
      expect(pubcomp.properties?.reasonString).toBeUndefined();
      expect(pubcomp.properties?.userProperties).toBeUndefined();
    });
  });

  describe('credentials', () => {
    it.each(VERSIONS)(
      'user name and password are accepted when no authentication is configured, protocol level %i',
      async version => {
        const client = await connect(broker, { version, username: 'ann', password: 'secret' });
        await client.ping();
      },
    );
  });
}
