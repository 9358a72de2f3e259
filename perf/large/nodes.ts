import { execFile } from 'node:child_process';
import { readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { findAdmin, requestAdmin } from '../../src/admin/api/io/client.js';
import type { RangeRow, RangesReport } from '../../src/admin/ops/storage/ranges.js';
import { loadConfig } from '../../src/broker/config/config.js';
import type { ClusterNode } from '../cluster-node.js';

const POLL_MS = 200;

/** The nodes of `npm run perf -- large`, by their numbers. The first three form the cluster, and the fourth is spare. */
export class Nodes {
  readonly all: readonly ClusterNode[];
  readonly directory: string;
  /** No single wait lasts longer. */
  readonly waitMs: number;

  constructor(all: readonly ClusterNode[], directory: string, waitMs: number) {
    this.all = all;
    this.directory = directory;
    this.waitMs = waitMs;
  }

  dataDirOf(at: number): string {
    return path.join(this.directory, String(at));
  }

  start(at: number, ...set: string[]): Promise<number> {
    return this.all[at]!.start(this.waitMs, set);
  }

  /** Asks the first node. */
  async request<T>(method: 'GET' | 'POST', route: string, body?: object): Promise<T> {
    const config = loadConfig({ set: [`node.dataDir=${this.dataDirOf(0)}`], env: {} });
    return requestAdmin<T>(findAdmin(config, {}), method, route, body);
  }

  async command(at: number, ...words: string[]): Promise<void> {
    const args = [this.all[at]!.cli, ...words, '--set', `node.dataDir=${this.dataDirOf(at)}`];
    await promisify(execFile)(process.execPath, args);
  }

  /** Returns the ranges of sessions in key order. */
  async ranges(): Promise<RangeRow[]> {
    const { ranges } = await this.request<RangesReport>('GET', '/kv/ranges');
    return ranges.filter(({ service }) => service === 'sessions');
  }

  async largestRange(): Promise<RangeRow> {
    return (await this.ranges()).reduce((largest, one) => (one.bytes > largest.bytes ? one : largest));
  }

  /** Waits for a condition. An error counts as "not yet", because nodes restart and refuse orders meanwhile. */
  async until(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
    let cause: unknown;
    for (const endMs = performance.now() + this.waitMs; performance.now() < endMs; await sleep(POLL_MS))
      try {
        if (await holds()) return;
      } catch (error) {
        cause = error;
      }
    throw new Error(`waited ${this.waitMs / 1000} s in vain until ${what}`, { cause });
  }

  untilWell(): Promise<void> {
    return this.until('all ranges are well', async () => {
      const { ranges } = await this.request<RangesReport>('GET', '/kv/ranges');
      const isWell = ({ state, members }: RangeRow) =>
        state === 'well' && members.filter(({ role }) => role === 'voter').length === 3;
      return ranges.length >= 3 && ranges.every(isWell);
    });
  }

  /** Makes a node the leader of all sessions. */
  lead(at: number): Promise<void> {
    return this.until(`n${at} leads`, async () => {
      const others = (await this.ranges()).filter(({ leader }) => leader?.name !== storeOf(at));
      for (const { id } of others) await this.request('POST', '/kv/transfer', { range: id, to: storeOf(at) });
      return others.length === 0;
    });
  }

  fileBytesOf(at: number): number {
    return (
      statSync(path.join(this.dataDirOf(at), 'ranges', 'data.mdb'), { throwIfNoEntry: false })?.size ?? 0
    );
  }

  /** Returns a node's memory without mapped files, or 0 while it is stopped. */
  memoryBytesOf(at: number): number {
    try {
      return (
        1024 *
        Number(/^RssAnon:\s+(\d+)/m.exec(readFileSync(`/proc/${this.all[at]!.pid}/status`, 'latin1'))![1])
      );
    } catch {
      return 0;
    }
  }
}

export function storeOf(at: number): string {
  return `apply-0@n${at}`;
}
