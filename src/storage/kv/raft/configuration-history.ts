import { assert } from '../../../common/base/assert.js';
import type { Configuration } from './configuration.js';

interface Appended {
  readonly index: number;
  readonly configuration: Configuration;
}

/** Tracks a log's configurations: the one before its first entry, and those in its entries. The list is never empty. */
export class ConfigurationHistory {
  private appended: Appended[];

  constructor(index: number, configuration: Configuration) {
    this.appended = [{ index, configuration }];
  }

  /** The configuration in force, which is the last one appended. */
  get current(): Configuration {
    return this.appended.at(-1)!.configuration;
  }

  /** The index of the entry that holds the current configuration, or the snapshot's index. */
  get currentIndex(): number {
    return this.appended.at(-1)!.index;
  }

  push(index: number, configuration: Configuration): void {
    assert(index > this.currentIndex, 'configurations come in the order of the log');
    this.appended.push({ index, configuration });
  }

  /** Drops the configurations of the entries from `index` on, which were truncated. */
  truncate(index: number): void {
    while (this.currentIndex >= index) this.appended.pop();
    assert(this.appended.length > 0, 'the configuration before the log stays');
  }

  /** Returns the configuration in force at `index`, or the oldest known one if `index` is older still. */
  at(index: number): Configuration {
    let last = this.appended.length - 1;
    while (last > 0 && this.appended[last]!.index > index) last--;
    return this.appended[last]!.configuration;
  }

  /** Forgets the configurations that no entry after `index` needs. */
  compact(index: number): void {
    while (this.appended.length > 1 && this.appended[1]!.index <= index) this.appended.shift();
  }

  /** Replaces the whole history with a snapshot's configuration. */
  replace(index: number, configuration: Configuration): void {
    this.appended = [{ index, configuration }];
  }
}
