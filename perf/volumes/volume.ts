/** Gives a node's data directory the limits of a rented volume, and counts its operations (volume.c). */
import { execFileSync } from 'node:child_process';
import { readFileSync, realpathSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../targets.js';

const MIB = 2 ** 20;

/** The rates are those that the providers document. The times of a flush are assumptions. */
export const VOLUMES = {
  /** gp3 on AWS, as it comes. */
  '3000': { iops: 3000, bytesPerSecond: 125 * MIB, flushMs: 1 },
  /** Azure's Standard SSD, the default class of AKS. */
  '500': { iops: 500, bytesPerSecond: 95 * MIB, flushMs: 4 },
  /** The disk of TMPDIR, whose operations are only counted. */
  local: { iops: Number.POSITIVE_INFINITY, bytesPerSecond: Number.POSITIVE_INFINITY, flushMs: 0 },
} as const;
export type VolumeName = keyof typeof VOLUMES;

/** The state of volume.c has five numbers for its limits, and then these counters. `dataFileBytes` is a part of `writtenBytes`. */
const COUNTERS = ['writes', 'writtenBytes', 'dataFileBytes', 'reads', 'readBytes'] as const;
const LIMITS = 5;
export type Usage = Readonly<Record<(typeof COUNTERS)[number], number>>;

export class Volume {
  /** A process with these variables uses the volume. */
  readonly env: Readonly<Record<string, string>>;
  private readonly stateFile: string;

  /** The volume has no limits at first. Its own files lie beside `folder`, and `root` is this checkout. */
  constructor(folder: string, root = ROOT) {
    const [source, library] = [path.join(root, 'perf/volumes/volume.c'), `${folder}.so`];
    execFileSync('cc', ['-O2', '-shared', '-fPIC', source, '-o', library, '-ldl', '-lm']);
    this.stateFile = `${folder}.volume`;
    this.env = {
      LD_PRELOAD: library,
      VOLUME_FOLDER: path.join(realpathSync(path.dirname(folder)), path.basename(folder), '/'),
      VOLUME_STATE: this.stateFile,
    };
    writeFileSync(this.stateFile, '');
    this.reset('local');
  }

  /** Sets the limits, and counts from zero. With `cacheBytes`, a running node's page cache is emptied and bounded. */
  reset(name: VolumeName, cacheBytes?: number): void {
    const { iops, bytesPerSecond, flushMs } = VOLUMES[name];
    const cache = cacheBytes === undefined ? [0, Number.POSITIVE_INFINITY] : [cacheBytes, -1];
    const state = Float64Array.of(iops, bytesPerSecond, flushMs / 1000, ...cache, ...COUNTERS.map(() => 0));
    writeFileSync(this.stateFile, state, { flag: 'r+' });
  }

  usage(): Usage {
    const state = new Float64Array(Uint8Array.from(readFileSync(this.stateFile)).buffer);
    return Object.fromEntries(COUNTERS.map((name, at) => [name, state[LIMITS + at]])) as Usage;
  }
}
