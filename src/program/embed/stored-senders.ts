import { randomUUID } from 'node:crypto';
import type { ClientInfo } from './broker.js';

/** Above this size, the senders that have stored nothing for the longest time are forgotten. */
const BYTES_MAX = 32 * 2 ** 20;
const ENTRY_BYTES = 400;

/** Remembers the clients that have stored a will or a delayed message, so that the program can judge it when it is due. */
export class StoredSenders {
  private readonly tokens = new WeakMap<ClientInfo, string>();
  private readonly byToken = new Map<string, ClientInfo>();
  private bytes = 0;

  /** Returns the token to store with the client's message. */
  add(client: ClientInfo): string {
    const token = this.tokens.getOrInsertComputed(client, () => randomUUID());
    if (!this.byToken.delete(token)) this.bytes += bytesOf(client);
    this.byToken.set(token, client);
    while (this.bytes > BYTES_MAX) {
      const [oldest, sender] = this.byToken.entries().next().value!;
      this.byToken.delete(oldest);
      this.bytes -= bytesOf(sender);
    }
    return token;
  }

  /** Returns undefined for a sender that is forgotten, or was a client of another process. */
  get(token: string): ClientInfo | undefined {
    return this.byToken.get(token);
  }
}

function bytesOf({ id, username = '' }: ClientInfo): number {
  return ENTRY_BYTES + 2 * (id.length + username.length);
}
