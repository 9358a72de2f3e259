import type { SessionInstance } from '../../inbox/format/keys.js';
import { nameOf } from '../../inbox/format/keys.js';
import type { Note } from '../../inbox/format/progress.js';
import { type NoteEntry, readNote } from '../../inbox/state/publisher-dedup.js';

type PacketNote = Note & { readonly packetId: number };

/**
 * Collects the notes that ranges keep on half-delivered QoS 2 messages (inbox/state/publisher-dedup.ts). An export puts
 * them into the session of each publisher, because its ranges stay behind.
 */
export class Notes {
  private readonly byPublisher = new Map<string, PacketNote[]>();

  add(entry: NoteEntry): void {
    const note = readNote(entry);
    const key = keyOf(note);
    if (this.byPublisher.get(key)?.push(note) === undefined) this.byPublisher.set(key, [note]);
  }

  of(publisher: SessionInstance): readonly PacketNote[] {
    return this.byPublisher.get(keyOf(publisher)) ?? [];
  }
}

function keyOf({ tenant, clientId, instance }: SessionInstance): string {
  return `${instance} ${nameOf(tenant, clientId)}`;
}
