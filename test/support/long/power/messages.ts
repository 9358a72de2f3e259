import { ByteReader, bufferOf } from '../../../../src/common/base/bytes.js';
import { Message, readMessage } from '../../../../src/common/contract/message.js';
import { messageOf } from '../../../../src/storage/inbox/state/bodies.js';
import { applyJournal } from '../../../../src/storage/inbox/state/journal.js';
import { LmdbEngine } from '../../../../src/storage/kv/io/lmdb-engine.js';
import { CURRENT_LAYOUT, StoredState } from '../../../../src/storage/store/transfer/reader.js';

/** Recovers a folder as a start does, and returns the numbers of its messages in order. */
export async function numbersIn(path: string): Promise<number[]> {
  await new LmdbEngine({ path, durability: 'flush', mustExist: true }).close();
  const engine = new LmdbEngine({ path, durability: 'flush', isReadOnly: true });
  const numbers = new Set<number>();
  const add = (message: Uint8Array) =>
    numbers.add(Number(bufferOf(readMessage(new ByteReader(message), new Message()).payload).toString()));
  try {
    engine.writeUnflushed(applyJournal);
    const state = new StoredState(engine, CURRENT_LAYOUT);
    for (const { message } of state.retained()) add(message);
    for (const { session, more } of state.sessions(0))
      for (const { value } of [session.queue, ...more].flat()) add(messageOf(value, engine));
  } finally {
    await engine.close();
  }
  return [...numbers].filter(Number.isInteger).sort((one, other) => one - other);
}
