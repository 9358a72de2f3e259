import { execFile, spawnSync } from 'node:child_process';
import { type AddressInfo, createServer, type Server } from 'node:net';
import path from 'node:path';
import mqtt, { type Packet } from 'mqtt-packet';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import { lacksProgram } from '../support/requirements.js';

const NATIVE = path.resolve(import.meta.dirname, '../../native-bench');

interface Counts {
  sent: number;
  received: number;
  lost: number;
  duplicates: number;
  disordered: number;
  stray: number;
  unacknowledged: number;
  clearsReceived?: number;
}

/** Counts of the faults that the relay has injected. */
interface Injected {
  published: number;
  dropped: number;
  repeated: number;
  overtaken: number;
}

/** Chooses the fault for a message by its number. */
type Fault = (number: number) => 'deliver' | 'drop' | 'repeat' | 'hold' | 'cut';

/** A broker for one subscriber that injects the faults that `fault` chooses. A held message is sent after the next one. */
function relay(fault: Fault, injected: Injected): Server {
  let subscriber: ((packet: Packet, end?: number) => void) | undefined;
  let held: Packet | undefined;
  let messageId = 0;
  return createServer(socket => {
    socket.on('error', () => socket.destroy());
    const parser = mqtt.parser({ protocolVersion: 4 });
    const send = (packet: Packet, end?: number) => socket.write(mqtt.generate(packet).subarray(0, end));
    const forward = (payload: Buffer | string, topic: string) => {
      messageId = (messageId % 65_535) + 1;
      const packet: Packet = { cmd: 'publish', topic, payload, qos: 1, messageId, dup: false, retain: false };
      const fate = fault(injected.published++);
      if (fate === 'drop') injected.dropped++;
      if (fate === 'drop') return;
      if (fate === 'hold' && held === undefined) {
        held = packet;
        return;
      }
      subscriber?.(packet, fate === 'cut' ? -1 : undefined);
      if (fate === 'repeat') {
        injected.repeated++;
        subscriber?.(packet);
      }
      if (held === undefined) return;
      injected.overtaken++;
      subscriber?.(held);
      held = undefined;
    };
    parser.on('packet', packet => {
      if (packet.cmd === 'connect') send({ cmd: 'connack', returnCode: 0, sessionPresent: false });
      else if (packet.cmd === 'subscribe') {
        subscriber = send;
        send({ cmd: 'suback', messageId: packet.messageId!, granted: packet.subscriptions.map(() => 1) });
      } else if (packet.cmd === 'publish') {
        forward(packet.payload, packet.topic);
        send({ cmd: 'puback', messageId: packet.messageId! });
      }
    });
    socket.on('data', data => parser.parse(data));
  });
}

/** A broker that keeps retained messages for one reader, and also sends it one message from an unknown publisher. */
function retainer(): Server {
  const kept = new Map<string, Buffer | string>();
  let reader: ((packet: Packet) => void) | undefined;
  const message = (topic: string, payload: Buffer | string, retain: boolean): Packet => {
    return { cmd: 'publish', topic, payload, qos: 0, dup: false, retain };
  };
  return createServer(socket => {
    socket.on('error', () => socket.destroy());
    const parser = mqtt.parser({ protocolVersion: 4 });
    const send = (packet: Packet) => socket.write(mqtt.generate(packet));
    parser.on('packet', packet => {
      if (packet.cmd === 'connect') send({ cmd: 'connack', returnCode: 0, sessionPresent: false });
      else if (packet.cmd === 'subscribe') {
        send({ cmd: 'suback', messageId: packet.messageId!, granted: [1] });
        for (const [topic, payload] of kept) send(message(topic, payload, true));
        reader = send;
      } else if (packet.cmd === 'publish') {
        if (packet.payload.length > 0) kept.set(packet.topic, packet.payload);
        else if (kept.delete(packet.topic)) {
          if (kept.size === 0) reader?.(message('r/none/1', '', false));
          reader?.(message(packet.topic, '', false));
        }
        send({ cmd: 'puback', messageId: packet.messageId! });
      }
    });
    socket.on('data', data => parser.parse(data));
  });
}

function run(args: readonly string[]): Promise<{ accounts: Counts }> {
  return new Promise((resolve, reject) => {
    execFile(path.join(NATIVE, 'build/load'), args, (error, stdout) => {
      if (error === null) resolve(JSON.parse(stdout));
      else reject(error);
    });
  });
}

describe.skipIf(lacksProgram('make', 'gcc'))('the load generator', { tags: 'long' }, () => {
  let server: Server | undefined;

  beforeAll(() => {
    expect(spawnSync('make', ['-s', '-C', NATIVE], { encoding: 'utf8' }).stderr).toBe('');
  });

  afterEach(async () => {
    await new Promise(resolve => (server === undefined ? resolve(null) : server.close(resolve)));
    server = undefined;
  });

  async function load(
    fault: Fault,
    times: readonly string[],
    scenario = 'pairs',
  ): Promise<{ accounts: Counts; injected: Injected }> {
    const injected: Injected = { published: 0, dropped: 0, repeated: 0, overtaken: 0 };
    server = relay(fault, injected);
    await new Promise<void>(resolve => server!.listen(0, '127.0.0.1', resolve));
    const address = server.address();
    if (address === null || typeof address === 'string') throw new Error('no port');
    const { accounts } = await run([
      scenario,
      '-P',
      '1',
      '--qos',
      '1',
      '--port',
      String(address.port),
      ...times,
    ]);
    return { accounts, injected };
  }

  it('finds nothing wrong with a correct broker', async () => {
    const { accounts, injected } = await load(() => 'deliver', ['--warmup', '0.5', '--seconds', '0.5']);
    expect(accounts.sent).toBe(injected.published);
    expect(accounts.sent).toBeGreaterThan(64);
    expect(accounts).toMatchObject({
      received: accounts.sent,
      lost: 0,
      duplicates: 0,
      disordered: 0,
      stray: 0,
    });
    expect(accounts.unacknowledged).toBe(0);
  });

  it.each(['pairs', 'topics'])(
    'counts each lost, repeated and overtaken message of a faulty broker in %s',
    async scenario => {
      // Lost messages never arrive, so the generator waits for the whole drain time.
      const times = ['--warmup', '0.1', '--seconds', '0.2', '--drain', '3', '--topics', '50'];
      const { accounts, injected } = await load(
        number => {
          if (number % 10 === 3) return 'drop';
          if (number % 10 === 5) return 'repeat';
          return number % 10 === 7 ? 'hold' : 'deliver';
        },
        times,
        scenario,
      );
      expect(injected.dropped).toBeGreaterThan(5);
      const heldAtTheEnd = accounts.lost - injected.dropped;
      expect(heldAtTheEnd === 0 || heldAtTheEnd === 1).toBe(true);
      expect(accounts.duplicates).toBe(injected.repeated);
      expect(accounts.disordered).toBe(injected.overtaken);
      expect(accounts.received).toBe(accounts.sent - accounts.lost + accounts.duplicates);
    },
  );

  it.each([
    ['copies', '--payload 50000 --slow 100'],
    ['discards', '--payload 1000000'],
  ])('counts the faults among large messages whose bytes it %s', async (_, size) => {
    const fates = ['deliver', 'drop', 'repeat', 'hold', 'deliver'] as const;
    const options = `${size} -S 1 --window 5 --warmup 0 --seconds 0 --settle 0 --drain 3`;
    const { accounts } = await load(number => fates[number]!, options.split(' '), 'broadcast');
    expect(accounts).toMatchObject({ sent: 5, received: 5, lost: 1, duplicates: 1, disordered: 1, stray: 0 });
  });

  it('counts a large message as lost if its last byte is missing', async () => {
    const options = '--payload 1000000 -S 1 --window 2 --warmup 0 --seconds 0 --settle 0 --drain 3';
    const { accounts } = await load(
      number => (number === 0 ? 'deliver' : 'cut'),
      options.split(' '),
      'broadcast',
    );
    expect(accounts).toMatchObject({ sent: 2, received: 1, lost: 1 });
  });

  it('tells the empty messages that clear retained ones from those of unknown publishers', async () => {
    server = retainer();
    await new Promise<void>(resolve => server!.listen(0, '127.0.0.1', resolve));
    const { port } = server.address() as AddressInfo;
    const to = ['--port', String(port)];
    const { accounts } = await run(['retained', '--retained', '300', '-P', '3', '--settle', '0', ...to]);
    expect(accounts).toMatchObject({ received: 300, clearsReceived: 300, lost: 0, duplicates: 0, stray: 1 });
  });
});
