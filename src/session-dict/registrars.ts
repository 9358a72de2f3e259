import type { Clock, Log } from '../base/env.js';
import { rendezvousPick } from '../base/rendezvous.js';
import { Link, Mail, type NotedHost, Origin, type Post } from './mail.js';
import { NOTE, NOTE_VERSION, type Note } from './notes.js';
import { Registrar } from './registrar.js';
import { WillBackup } from './will-backup.js';
import { WillQuota } from './will-quota.js';

/** What it takes to be one of several hosts. */
export interface DictCluster {
  /** This host. */
  readonly self: number;
  readonly clock: Clock;
  readonly log: Log;
  readonly post: Post;
  /** Peers of the threads that publish wills. */
  readonly publishers: readonly number[];
  /** For wills of own clients, and again for those of others. */
  readonly willBytesMax: number;
  /** Has `turn` called soon, when what is at hand is done. */
  schedule(): void;
}

export interface OwnerEvents {
  /** The id has a connection here. */
  isHere(key: string): boolean;
  /** What others say of connections here, or want of them: GRANTED, CLOSE, EXECUTED. */
  onAnswered(host: number, note: Note): void;
  /** What was to be said of this will over a link that is over has never left. */
  onWillUnsent(link: Link, key: string): void;
  /** Some keepers are others now, or have forgotten what they were told. */
  onMoved(): void;
}

/** The keepers of all ids, as a host's connections see them: this host may be one, too. */
export class Registrars {
  private readonly cluster: DictCluster;
  private readonly holder: OwnerEvents;
  private readonly mail: Mail;
  private readonly own = new Registrar((host, note) => this.answer(host, note));
  readonly willBackup: WillBackup;
  private readonly selfLink: Link;
  private readonly selfOrigin: Origin;
  /** Hosts of the view; empty while there is no other. */
  private ids: readonly number[] = [];
  private willBackups: readonly number[] = [];
  /** What keepers have not heard that are gone. */
  private orphans: readonly Note[] = [];
  /** What this host tells itself: dealt with when the matter at hand is done, as if it had come from elsewhere. */
  private readonly ownNotes: Note[] = [];

  constructor(cluster: DictCluster, holder: OwnerEvents) {
    const { self, post, clock, log, willBytesMax } = cluster;
    this.cluster = cluster;
    this.holder = holder;
    this.selfLink = new Link(self, NOTE_VERSION, 0);
    this.selfOrigin = new Origin(self, 0);
    this.willBackup = new WillBackup(new WillQuota(willBytesMax, clock, log));
    const posted: Post = (host, batch, done) =>
      post(host, batch, answer => {
        done(answer);
        this.settle();
        cluster.schedule();
      });
    this.mail = new Mail(self, posted, {
      onTold: (origin, note) => this.onTold(origin, note),
      onAnswered: (host, note) => this.onAnswered(host, note),
      onOriginOver: origin => {
        this.own.originOver(origin);
        this.willBackup.originOver(origin, this.mail.linkTo(origin.host) === undefined);
      },
      onLinkBegun: link => this.sayExecuted(link),
      onLinkOver: (link, unsure, unsent) => {
        const { host } = link;
        if (this.mail.linkTo(host) === undefined) this.orphans = this.orphans.concat(unsure, unsent);
        for (const { kind, key } of unsent) if (kind === NOTE.WILL) holder.onWillUnsent(link, key);
        this.own.repeat(host);
        holder.onMoved();
      },
    });
  }

  get nowMs(): number {
    return this.cluster.clock.monotonicMs();
  }

  counts(): Readonly<Record<string, number>> {
    return { ...this.own.counts(), notes: this.mail.pending, entrusted: this.willBackup.size };
  }

  get isFull(): boolean {
    return this.mail.isFull;
  }

  /** The other hosts of the view that take notes. */
  hosts(others: readonly NotedHost[]): void {
    const ids = others.length === 0 ? [] : [this.cluster.self, ...others.map(({ id }) => id)];
    this.ids = ids;
    this.willBackups = others.filter(({ takesWills }) => takesWills).map(({ id }) => id);
    this.mail.hosts(others);
    this.passOn();
    this.mail.ask();
    this.willBackup.hosts(ids, this.nowMs);
    this.holder.onMoved();
    this.cluster.schedule();
  }

  /** New keepers hear of clients, too, that have come and gone meanwhile: wills from before do not count any more. */
  private passOn(): void {
    const { orphans } = this;
    this.orphans = [];
    for (const note of orphans) {
      const isVisit = note.kind <= NOTE.KEEP && !this.holder.isHere(note.key);
      const registrar = isVisit ? this.registrarOf(note.key) : null;
      if (registrar === null) continue;
      this.tell(registrar, { ...note, kind: NOTE.KEEP });
      this.tell(registrar, { ...note, kind: NOTE.LEFT });
    }
  }

  /** A host has left the cluster: `isDead`, or in good order. */
  gone(host: number, isDead: boolean): void {
    this.mail.ask();
    this.willBackup.gone(host, isDead, this.nowMs);
  }

  /** Null while this host is alone. */
  registrarOf(key: string): Link | null {
    const id = rendezvousPick(key, this.ids);
    if (id === undefined) return null;
    return id === this.cluster.self ? this.selfLink : this.mail.linkTo(id)!;
  }

  /** The host that publishes the will of a client of this one, should this one die; null when there is none. */
  willBackupOf(key: string): Link | null {
    const id = rendezvousPick(key, this.willBackups);
    return id === undefined ? null : this.mail.linkTo(id)!;
  }

  isSilent(registrar: Link): boolean {
    return this.mail.isSilent(registrar, this.nowMs);
  }

  /** To a keeper, about a connection here. */
  tell(registrar: Link, note: Note): void {
    if (registrar === this.selfLink) this.ownNotes.push(note);
    else this.mail.tell(registrar, note);
    this.cluster.schedule();
  }

  /** To a host, about its connections, or about what it has asked for. */
  answer(host: number, note: Note): void {
    if (host === this.cluster.self) this.ownNotes.push(note);
    else this.mail.answer(host, note);
    this.cluster.schedule();
  }

  /** A batch of another host, and the answer to it; undefined when that is to try again. */
  receive(batch: Uint8Array): Uint8Array | undefined {
    return this.mail.receive(batch, this.nowMs);
  }

  private onTold(origin: Origin, note: Note): void {
    if (note.kind === NOTE.WILL) {
      this.willBackup.told(origin, note);
      return;
    }
    this.own.onTold(origin, note);
    if (note.kind !== NOTE.LEFT) this.willBackup.cameTo(origin.host, note.key, note.more);
  }

  /** The host was held for dead, and lives. */
  private sayExecuted(link: Link): void {
    const epoch = this.willBackup.executedEpochOf(link.host);
    if (epoch !== undefined) this.mail.tell(link, { kind: NOTE.EXECUTED, key: '', claim: epoch, more: 0 });
  }

  private onAnswered(host: number, note: Note): void {
    if (note.kind === NOTE.CLOSED) this.own.onClosed(note.claim);
    else this.holder.onAnswered(host, note);
  }

  /** What this host has told itself, and what follows from it. */
  settle(): void {
    const { ownNotes } = this;
    for (let at = 0; at < ownNotes.length; at++) {
      const note = ownNotes[at]!;
      if (note.kind <= NOTE.LEFT) this.own.onTold(this.selfOrigin, note);
      else this.onAnswered(this.cluster.self, note);
    }
    ownNotes.length = 0;
  }

  /** Looks through so many of the ids that are kept here; true at the end of a round. */
  sweep(count: number): boolean {
    return this.own.sweep(count);
  }

  /** The client is connected here now. */
  cameHere(key: string): void {
    this.willBackup.cameTo(this.cluster.self, key, this.nowMs);
  }

  tick(): void {
    if (!this.willBackup.isDue(this.nowMs)) return;
    const { heard, silent } = this.mail.answers();
    this.willBackup.decide(heard, silent);
  }

  /** There is more to do. */
  wake(): void {
    this.cluster.schedule();
  }

  /** Sends what was told. */
  flush(): void {
    this.mail.flush(this.nowMs);
  }
}
