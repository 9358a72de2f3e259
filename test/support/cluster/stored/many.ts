/**
 * Makes a large data directory of storage version 2 by copying one session and one message, which is faster than using
 * clients.
 */
import { join } from 'node:path';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { Message, readMessage, writeMessage } from '../../../../src/common/contract/message.js';
import { DEFAULT_TENANT } from '../../../../src/common/plugin/plugin.js';
import { LmdbEngine } from '../../../../src/storage/kv/io/lmdb-engine.js';
import { copyOf, ordered53, tenantKey } from '../../../../src/storage/kv/keys.js';
import { topicKey } from '../../../../src/storage/retain/topic-key.js';
import { EVERYWHERE } from './contents.js';

/** The service and kind bytes of the keys in storage version 2. */
const INBOX = 0x69;
const RETAIN = 0x72;
const SESSION = 0x73;
const TOPIC = 0x74;
const DATA = 0x64;
const FILTER = 0x66;
/** New sessions get instance numbers above those that the directory already has. */
const INSTANCES_FROM = 1e9;
const BATCH = 20_000;

/** Each session has one subscription and an empty queue. */
export async function addMany(dataDir: string, sessions: number, messages: number): Promise<void> {
  const engine = new LmdbEngine({ path: join(dataDir, 'apply-0'), durability: 'async' });
  const key = new ByteWriter(256);
  const value = new ByteWriter(256);
  const put = (count: number, one: (i: number) => void) => {
    for (let from = 0; from < count; from += BATCH)
      engine.write(
        () => {
          for (let i = from; i < Math.min(from + BATCH, count); i++) one(i);
        },
        () => undefined,
      );
  };
  const sessionKey = (id: string) =>
    tenantKey(key, INBOX, DEFAULT_TENANT, SESSION).raw(Buffer.from(id)).view();
  const pattern = copyOf(engine.get(sessionKey(EVERYWHERE))!);
  put(sessions, i => {
    const record = new ByteReader(pattern);
    value
      .reset()
      .u8(record.u8())
      .u53(INSTANCES_FROM + i);
    record.u53();
    engine.put(sessionKey(`many-${i}`), value.raw(pattern, record.position).view());
    const filter = ordered53(tenantKey(key, INBOX, DEFAULT_TENANT, DATA), INSTANCES_FROM + i).u8(FILTER);
    engine.put(filter.raw(Buffer.from(`many/${i}/commands`)).view(), value.reset().u8(1).u32(0).view());
  });
  const at = (topic: string) => topicKey(key, RETAIN, DEFAULT_TENANT, TOPIC, Buffer.from(topic)).view();
  const message = readMessage(new ByteReader(copyOf(engine.get(at(`${EVERYWHERE}/all`))!)), new Message());
  put(messages, i => {
    const topic = `many/${i % 1000}/state/${i}`;
    message.topic = Buffer.from(topic);
    message.payload = Buffer.from(`{"state":"on","number":${i}}`);
    writeMessage(value.reset(), message);
    engine.put(at(topic), value.view());
  });
  await engine.close();
}
