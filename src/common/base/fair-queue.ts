import { Fifo } from './fifo.js';

interface Line<T> {
  readonly key: unknown;
  readonly items: Fifo<T>;
}

/** Keeps a line for each key, and takes from the lines in turn. A long line thus delays no other one. */
export class FairQueue<T> {
  length = 0;
  private readonly lines = new Map<unknown, Line<T>>();
  private readonly rotation = new Fifo<Line<T>>();

  push(key: unknown, item: T): void {
    let line = this.lines.get(key);
    if (line === undefined) {
      this.lines.set(key, (line = { key, items: new Fifo() }));
      this.rotation.push(line);
    }
    line.items.push(item);
    this.length++;
  }

  shift(): T | undefined {
    const line = this.rotation.shift();
    if (line === undefined) return undefined;
    const item = line.items.shift();
    this.length--;
    if (line.items.length > 0) this.rotation.push(line);
    else this.lines.delete(line.key);
    return item;
  }
}
