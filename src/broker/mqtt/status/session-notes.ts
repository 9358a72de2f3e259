/** The approximate memory of a session's table. */
const TABLE_BYTES = 200;

/** Keeps notes about sessions, which end with them. At its bound, it forgets the older half. */
export class SessionNotes<Note> {
  private readonly bytesMax: number;
  /** The approximate memory of a note without its key. */
  private readonly noteBytes: number;
  private recent = new WeakMap<object, Map<string, Note>>();
  private older = new WeakMap<object, Map<string, Note>>();
  private recentBytes = 0;

  constructor(bytesMax: number, noteBytes: number) {
    this.bytesMax = bytesMax;
    this.noteBytes = noteBytes;
  }

  hasAny(session: object): boolean {
    return this.recentBytes > 0 && (this.recent.has(session) || this.older.has(session));
  }

  get(session: object, key: string): Note | undefined {
    return this.recent.get(session)?.get(key) ?? this.older.get(session)?.get(key);
  }

  set(session: object, key: string, note: Note): void {
    if (2 * this.recentBytes > this.bytesMax)
      [this.older, this.recent, this.recentBytes] = [this.recent, new WeakMap(), 0];
    const table = this.recent.get(session) ?? new Map<string, Note>();
    if (!table.has(key))
      this.recentBytes += this.noteBytes + key.length + (table.size === 0 ? TABLE_BYTES : 0);
    this.recent.set(session, table.set(key, note));
  }
}
