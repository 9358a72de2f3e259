/**
 * Turns client ids into devices. Most ids are a device each, but some firmware picks a new id for each connection.
 *
 * A wrong guess would hide a dead device, so ids are folded into one device only if all of this holds:
 * - Each has had one connection, and all have the same user, address, rule and stem.
 * - Their tails look random, and alike (id-shapes.ts).
 * - Few ids of that look have connected twice. Otherwise the tails are fixed, as parts of MAC addresses are.
 * - They form a long chain, in which each follows the one before (id-chains.ts), or each takes up the regular reports of the
 *   one before (id-handovers.ts).
 *
 * Fixed ids can meet all of this by chance, so each ranking counts the folded ids, and a view lists them.
 */
import {
  clientOfKey,
  isUnlisted,
  joinSummaries,
  OUTCOME,
  STANDING,
  type Summary,
} from '../../../common/clients/device-record.js';
import type { Outage } from './downtime.js';
import { ALIKE_IDS_MIN, ChainSample, chainsOf, endOf, type SingleId, startOf } from './id-chains.js';
import { handoversOf } from './id-handovers.js';
import { mayBeDrawnAlike, mayBeRandom, stemOf, TailShape, wordOf } from './id-shapes.js';
import type { Rules } from './rules.js';

/** At most this many ids are compared with each other. Ids with one stem are neighbours in the order of keys. */
const HELD_MAX = 16_384; // @tiny 64 128
/** A held id takes about this much of the heap, with its summary. */
const HELD_BYTES = 1024;
/** Only the key of an id that has returned is held, which takes this share of `HELD_BYTES`. */
const RETURNED_WEIGHT = 1 / 8;
/** A group takes this share without its ids. Ids such as `site-17-meter` have a group each. */
const GROUP_WEIGHT = 1 / 2;
/** Connected ids cannot follow each other, so this many in a row are passed on before they burden the heap. */
const CONNECTED_MAX = 512; // @tiny 32 64
/** Random ids seldom repeat. If this share of them has, they are fixed. */
const RETURNED_SHARE = 1 / 4;

/** A device with changing ids. It goes by its latest key, and its summary joins those of all its ids. */
export interface FoldedDevice {
  key: string;
  summary: Summary;
  ids: number;
  /** The beginning that its client ids share. */
  readonly prefix: string;
}

export interface DeviceVisitor {
  /** Is called once for each device. `folded` is undefined if the device has a fixed id, or has too few ids so far. */
  device(key: string, summary: Summary, folded: FoldedDevice | undefined, successorKey?: string): void;
  /** Is called for each changing id, before its device is complete. */
  changingId(key: string, summary: Summary, folded: FoldedDevice): void;
}

/** The shape of some changing ids that exceed the memory, and their devices, the most recently active first. */
interface Family {
  readonly shape: TailShape;
  readonly devices: { readonly device: FoldedDevice; readonly sample: ChainSample }[];
}

/** Joins sequences of ids that may overlap. Where they disagree about an id's neighbour, the earlier sequence holds. */
function pathsOf(sequences: readonly (readonly SingleId[])[]): SingleId[][] {
  const nextOf = new Map<SingleId, SingleId>();
  const following = new Set<SingleId>();
  for (const ids of sequences)
    for (const [at, id] of ids.entries()) {
      if (at === 0 || nextOf.has(ids[at - 1]!) || following.has(id)) continue;
      nextOf.set(ids[at - 1]!, id);
      following.add(id);
    }
  return [...nextOf.keys()]
    .filter(id => !following.has(id))
    .map(first => {
      const path = [first];
      for (let id = nextOf.get(first); id !== undefined; id = nextOf.get(id)) path.push(id);
      return path;
    });
}

/** The held ids that have one stem and one rule. */
class StemGroup {
  /** It begins with the tenant, as a key does. */
  readonly stem: string;
  singles: SingleId[] = [];
  /** The keys of the ids that have had several connections. */
  returned: string[] = [];
  private readonly visitor: DeviceVisitor;
  private readonly outages: readonly Outage[];
  /** A group that exceeds the memory is judged in parts, and the later parts continue these families. */
  private readonly families = new Map<string, Family[]>();

  constructor(stem: string, visitor: DeviceVisitor, outages: readonly Outage[]) {
    this.outages = outages;
    this.stem = stem;
    this.visitor = visitor;
  }

  get weight(): number {
    return this.singles.length + this.returned.length * RETURNED_WEIGHT;
  }

  /** Passes on the held ids. With `isPart`, further ids may follow. */
  judge(isPart: boolean): void {
    const { singles, families } = this;
    const folded = new Set<SingleId>();
    const latestOf = new Map<SingleId, SingleId>();
    const mayFold = families.size > 0 || singles.length > 1;
    if (
      mayFold &&
      (families.size > 0 || singles.some(({ summary }) => summary.outcome !== OUTCOME.CONNECTED))
    )
      for (const [origin, ids] of Map.groupBy(
        singles,
        ({ summary }) => `${isUnlisted(summary)} ${summary.origin}`,
      )) {
        for (const [word, some] of Map.groupBy(ids, ({ key }) => wordOf(key.slice(this.stem.length, -1))))
          if (word !== '') this.fold(this.stem + word, origin, some, folded, isPart);
        this.fold(this.stem, origin, ids, folded, isPart);
        const latest = ids.reduce((one, other) => (startOf(other) > startOf(one) ? other : one));
        for (const id of ids) if (!folded.has(id) && this.mayReplace(latest, id)) latestOf.set(id, latest);
      }
    for (const id of singles)
      if (!folded.has(id)) this.visitor.device(id.key, id.summary, undefined, latestOf.get(id)?.key);
    this.singles = [];
    this.returned = [];
  }

  finish(): void {
    this.judge(false);
    for (const { devices } of [...this.families.values()].flat())
      for (const { device } of devices) this.visitor.device(device.key, device.summary, device);
  }

  private mayReplace(later: SingleId, id: SingleId): boolean {
    if (later === id || startOf(later) < endOf(id)) return false;
    const [tail, laterTail] = [id, later].map(({ key }) => key.slice(this.stem.length, -1));
    return mayBeRandom(tail!) && mayBeRandom(laterTail!) && mayBeDrawnAlike(tail!, laterTail!, false);
  }

  /** Finds the chains among ids that begin with `stem`, and adds their ids to `folded`. */
  private fold(
    stem: string,
    origin: string,
    ids: readonly SingleId[],
    folded: Set<SingleId>,
    isPart: boolean,
  ): void {
    const name = `${stem}\0${origin}`;
    const known = this.families.get(name) ?? [];
    if (known.length === 0 && ids.length < 2) return;
    const tailOf = (key: string) => key.slice(stem.length, -1);
    const free = ids.filter(id => !folded.has(id));
    const found = TailShape.allOf(
      free.map(({ key }) => tailOf(key)),
      ALIKE_IDS_MIN,
    );
    const families = [...known, ...found.map((shape): Family => ({ shape, devices: [] }))];
    const sequences = isPart || known.length > 0 ? [] : this.handoversAmong(stem, free);
    const chained = new Set<SingleId>();
    const take = (device: FoldedDevice, taken: readonly SingleId[]) => {
      for (const id of taken) {
        folded.add(id);
        this.join(device, id);
      }
    };
    const deviceOf = ([first]: readonly SingleId[]) => ({
      ...first!,
      ids: 0,
      prefix: clientOfKey(stem).clientId,
    });
    for (const { shape, devices } of families) {
      const byLikeness = Map.groupBy(free, id =>
        folded.has(id) || chained.has(id) ? 'different' : shape.likenessOf(tailOf(id.key)),
      );
      const alike = byLikeness.get('alike') ?? [];
      const isProven = devices.length > 0;
      if (alike.length < (isProven ? 1 : ALIKE_IDS_MIN)) continue;
      const looksAlike = (key: string) => key.startsWith(stem) && shape.likenessOf(tailOf(key)) === 'alike';
      if (this.haveReturned(alike.length * RETURNED_SHARE, looksAlike)) continue;
      for (const { device, sample } of devices)
        take(device, sample.admit(alike.filter(id => !folded.has(id))));
      if (isProven) continue;
      const chains = chainsOf(byLikeness);
      for (const chain of chains.sort((one, other) => other.at(-1)!.summary.atMs - one.at(-1)!.summary.atMs))
        if (isPart) {
          const [device, sample] = [deviceOf(chain), new ChainSample(chain)];
          take(device, sample.admit(chain));
          if (device.ids > 0) devices.push({ device, sample });
        } else {
          sequences.push(chain);
          for (const id of chain) chained.add(id);
        }
    }
    for (const path of pathsOf(sequences)) {
      const device = deviceOf(path);
      take(device, path);
      this.visitor.device(device.key, device.summary, device);
    }
    const proven = families.filter(({ devices }) => devices.length > 0);
    if (proven.length > 0) this.families.set(name, proven);
  }

  private handoversAmong(stem: string, ids: readonly SingleId[]): SingleId[][] {
    const tailOf = (key: string) => key.slice(stem.length, -1);
    const runs = handoversOf(ids, tailOf, this.outages);
    if (runs.length === 0) return runs;
    const tail = tailOf(runs[0]![0]!.key);
    const looksAlike = (key: string) =>
      key.startsWith(stem) && mayBeRandom(tailOf(key)) && mayBeDrawnAlike(tail, tailOf(key), true);
    return this.haveReturned(runs.flat().length * RETURNED_SHARE, looksAlike) ? [] : runs;
  }

  /** Returns whether at least `count` matching ids have had several connections. */
  private haveReturned(count: number, matches: (key: string) => boolean): boolean {
    let found = 0;
    return this.returned.some(key => matches(key) && ++found >= count);
  }

  private join(device: FoldedDevice, { key, summary }: SingleId): void {
    this.visitor.changingId(key, summary, device);
    const copy = { ...summary };
    device.summary = device.ids++ === 0 ? copy : joinSummaries(device.summary, copy);
    if (device.summary === copy) device.key = key;
    // Nothing is expected of ids that the broker has assigned, however many there are.
    if (isUnlisted(summary)) device.summary.standing = STANDING.RANDOM;
  }
}

/** Takes ids in the order of their keys, and passes devices on to a visitor. It holds some back until `finish`. */
export class ChangingIds {
  private readonly rules: Rules;
  private readonly visitor: DeviceVisitor;
  private readonly outages: readonly Outage[];
  private readonly heldMax: number;
  private readonly groups = new Map<string, StemGroup>();
  private held = 0;
  private hasEnded = false;

  constructor(bytesMax: number, rules: Rules, visitor: DeviceVisitor, outages: readonly Outage[] = []) {
    this.rules = rules;
    this.outages = outages;
    this.visitor = visitor;
    this.heldMax = Math.min(Math.max(bytesMax / HELD_BYTES, CONNECTED_MAX), HELD_MAX);
  }

  add(key: string, summary: Summary): void {
    const group = this.groupOf(key);
    if (summary.origin === undefined) {
      this.visitor.device(key, summary, undefined);
      group.returned.push(key);
      this.held += RETURNED_WEIGHT;
    } else {
      group.singles.push({ key, summary });
      this.hasEnded ||= summary.outcome !== OUTCOME.CONNECTED;
      this.held++;
    }
    if (this.held >= this.heldMaxNow) this.makeRoom(key);
  }

  finish(): void {
    for (const group of this.groups.values()) group.finish();
    this.groups.clear();
  }

  private get heldMaxNow(): number {
    return this.hasEnded ? this.heldMax : CONNECTED_MAX;
  }

  private groupOf(key: string): StemGroup {
    const stem = stemOf(key.slice(0, -1));
    const name = `${stem}\0${this.rules.of(key)?.prefix ?? ''}`;
    let group = this.groups.get(name);
    if (group === undefined) {
      this.groups.set(name, (group = new StemGroup(stem, this.visitor, this.outages)));
      this.held += GROUP_WEIGHT;
    }
    return group;
  }

  /** Finishes the groups that no key from this one on can belong to. Only if that frees little, it judges a part of the others. */
  private makeRoom(key: string): void {
    const { groups } = this;
    this.held = 0;
    for (const [name, group] of groups) {
      if (key.startsWith(group.stem)) this.held += group.weight;
      else if (groups.delete(name)) group.finish();
    }
    if (this.held < this.heldMaxNow / 2) return;
    for (const group of groups.values()) group.judge(true);
    this.held = 0;
    this.hasEnded = false;
  }
}
