import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { writeDurablySync } from '../../../common/base/io/durable-file.js';
import { type Peer, updatePeers } from '../gaps.js';
import { LATE_MS } from './watermark.js';

/** No tenant's folder has a dot in its name. */
const PEERS_FILE = 'peers.json';
const DAY_MS = 86_400_000;

export function readPeers(dir: string): Peer[] {
  try {
    const peers = JSON.parse(readFileSync(join(dir, PEERS_FILE), 'utf8')) as Peer[];
    return peers.filter(
      ({ name, fromMs, toMs = 0 }) => typeof name === 'string' && Number.isFinite(fromMs + toMs),
    );
  } catch {
    return [];
  }
}

export function writePeers(dir: string, peers: readonly Peer[]): void {
  writeDurablySync(join(dir, PEERS_FILE), JSON.stringify(peers));
}

/** Remembers when the other nodes have recorded, so that a query can name the gap of a node that has left. */
export class PeerList {
  all: readonly Peer[];
  private readonly dir: string;
  private readonly openedAtMs = performance.now();
  private savedJson: string;

  constructor(dir: string) {
    this.dir = dir;
    this.all = readPeers(dir);
    this.savedJson = JSON.stringify(this.all);
  }

  /** Forgets a node once the messages of its time have expired. */
  update(present: readonly string[], dateMs: number, keepDays: number, stores: readonly string[]): void {
    // The other nodes may have begun to record before this one first looks at them.
    const isFirstLook = this.all.length === 0 && performance.now() - this.openedAtMs < LATE_MS;
    const seenMs = isFirstLook ? dateMs - LATE_MS : dateMs;
    const update = (isStore: true | undefined, names: readonly string[]) => {
      const known = this.all.filter(peer => peer.isStore === isStore);
      return updatePeers(known, names, seenMs, dateMs - (keepDays + 1) * DAY_MS);
    };
    const withoutClients = update(true, stores).map((peer): Peer => ({ ...peer, isStore: true }));
    this.all = [...update(undefined, present), ...withoutClients];
    const json = JSON.stringify(this.all);
    try {
      if (json !== this.savedJson) writePeers(this.dir, this.all);
      this.savedJson = json;
    } catch {
      // The next update tries again.
    }
  }

  remove(): void {
    rmSync(join(this.dir, PEERS_FILE), { force: true });
  }
}
