import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../src/base/bytes.js';
import { OP, STATUS } from '../../../src/contract/contract.js';
import { writeOwnership } from '../../../src/contract/session-dict.js';
import { OwnClients } from '../../../src/node/threads/own-clients.js';

const [MAIN, SELF, STORE] = [0, 1, 3];

describe('the client ids of the only mqtt thread', () => {
  it('are claimed, kicked and let go without a frame to main, in turns of the thread', () => {
    const sent: number[] = [];
    const heard: string[] = [];
    let scheduled = 0;
    const say = (op: number, callId: number, connection: number) => {
      const writer = new ByteWriter().u8(op).u32(callId);
      writeOwnership(writer, { tenant: 't', clientId: 'c', connection });
      own.send(MAIN, writer.bytes, 0, writer.length);
    };
    const own = new OwnClients({
      main: MAIN,
      self: SELF,
      schedule: () => scheduled++,
      wire: { congested: false, send: peer => sent.push(peer) > 0 },
      onFrame: (peer, bytes, start) => {
        expect(peer).toBe(MAIN);
        const [callId, value] = [bytes.readUInt32LE(start + 1), bytes.readUInt8(start + 5)];
        heard.push(bytes[start] === OP.DICT_KICK ? `kick ${value}` : `answer ${callId} ${value}`);
        if (bytes[start] !== OP.DICT_KICK) return;
        say(OP.DICT_RELEASE, 0, value);
        const reply = new ByteWriter().u8(OP.REPLY).u32(callId).u8(STATUS.OK);
        own.send(MAIN, reply.bytes, 0, reply.length);
      },
    });
    say(OP.DICT_CLAIM, 7, 1);
    expect(heard).toEqual([]);
    expect(scheduled).toBe(1);
    own.turn();
    say(OP.DICT_CLAIM, 8, 2);
    own.turn();
    expect(heard).toEqual([`answer 7 ${STATUS.OK}`, 'kick 1', `answer 8 ${STATUS.OK}`]);
    own.send(STORE, Buffer.alloc(1), 0, 1);
    expect(sent).toEqual([STORE]);
  });
});
