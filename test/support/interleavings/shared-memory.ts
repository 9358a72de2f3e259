/**
 * Stand-ins for the globals through which code reaches shared memory. They hold no data, but describe each access and
 * hand it to the explorer, which decides its result. Arrays on ordinary memory are the real ones.
 */

/** The content of a cell: a word of 32 bits, or one of 64. A cell that was never written has 0. */
export type Value = number | bigint;

export interface Cell {
  readonly index: number;
  readonly name: string;
}

export interface Access {
  /** A function of `Atomics`, or `read` or `write` for a plain access. */
  readonly name: string;
  readonly cell: Cell;
  /** Returns the result for the cell's present content. */
  readonly result: (content: Value) => Value;
  /** Returns the cell's next content. It is undefined for an access that only reads. */
  readonly update?: ((content: Value) => Value) | undefined;
  /** The thread cannot take this step while the cell has this content. */
  readonly blockedAt?: Value;
}

export const isPlain = ({ name }: Access): boolean => name === 'read' || name === 'write';

/** The side of the explorer that the stand-ins call. */
export interface Machine {
  perform(access: Access): Value;
  /** The results of the next accesses, last first, while a thread repeats its past. `perform` takes them too. */
  readonly replayed: Value[];
  newCell(name: string): Cell;
  /** Returns the number of a new buffer. */
  newBuffer(): number;
  /** The callbacks of the running thread's `setImmediate`. */
  immediates: (() => void)[];
  /** The running thread's `Atomics.waitAsync`. Its cell becomes 1 with a notification. */
  waiter: { readonly cell: Cell; readonly callback: () => void } | null;
}

const same = (content: Value) => content;
const nothing = () => 0;

export const load = (name: string, cell: Cell): Access => ({ name, cell, result: same });
const store = (name: string, cell: Cell, value: Value): Access => ({
  name,
  cell,
  result: nothing,
  update: () => value,
});

/** Only one machine runs at a time. */
let machine: Machine;

export function useMachine(next: Machine): void {
  machine = next;
}

class SharedMemory {
  private readonly number = machine.newBuffer();
  private readonly cells = new Map<number | string, Cell>();
  private readonly firstLength: number;
  private readonly isGrowable: boolean;

  constructor(length: number, options?: { maxByteLength: number }) {
    this.firstLength = length;
    this.isGrowable = options !== undefined;
  }

  /** Returns the cell at a byte offset, or one that stands for further state of the buffer. */
  cell(key: number | string): Cell {
    let cell = this.cells.get(key);
    if (cell === undefined) this.cells.set(key, (cell = machine.newCell(`buffer ${this.number} [${key}]`)));
    return cell;
  }

  get byteLength(): number {
    return (
      this.firstLength + (this.isGrowable ? Number(machine.perform(load('load', this.cell('growth')))) : 0)
    );
  }

  grow(length: number): void {
    const growth = length - this.firstLength;
    const update = (content: Value) => Math.max(Number(content), growth);
    if (machine.perform({ name: 'grow', cell: this.cell('growth'), result: same, update }) > growth)
      throw new RangeError('a SharedArrayBuffer cannot shrink');
  }
}

/** A typed array on `SharedMemory`, with elements of 1, 4 or 8 bytes. A byte is a part of its word's cell. */
export class View {
  readonly buffer: SharedMemory;
  readonly byteOffset: number;
  readonly length: number;
  readonly width: number;

  constructor(buffer: SharedMemory, width: number, byteOffset: number, length: number) {
    this.buffer = buffer;
    this.width = width;
    this.byteOffset = byteOffset;
    this.length = length;
  }

  subarray(start = 0, end = this.length): View {
    return new View(this.buffer, this.width, this.byteOffset + start * this.width, end - start);
  }

  set(source: ArrayLike<number>, at = 0): void {
    for (let index = 0; index < source.length; index++) this.write('write', at + index, source[index]!);
  }

  offsetOf(index: number): number {
    if (!(index >= 0 && index < this.length)) throw new RangeError(`index ${index} is outside of the array`);
    return this.byteOffset + index * this.width;
  }

  write(name: string, index: number, value: Value): void {
    this.access(name, index, () => value, false);
  }

  /** Reads an element, and replaces it if `change` is given. */
  access(name: string, index: number, change?: (element: Value) => Value, hasResult = true): Value {
    if (machine.replayed.length > 0) return machine.replayed.pop()!;
    const { width } = this;
    const offset = this.offsetOf(index);
    const shift = 8 * (offset & 3);
    const get = width === 4 ? same : width === 8 ? BigInt : (word: Value) => (Number(word) >> shift) & 0xff;
    const put = (word: Value, element: Value): Value => {
      if (width === 8) return element || 0;
      if (width === 4) return Number(element) | 0;
      return (Number(word) & ~(0xff << shift)) | ((Number(element) & 0xff) << shift);
    };
    const update = change && ((word: Value) => put(word, change(get(word))));
    return machine.perform({
      name,
      cell: this.buffer.cell(offset & ~3),
      result: hasResult ? get : nothing,
      update,
    });
  }
}

// An element is no property of a view, so its look-up ends at this proxy.
Object.setPrototypeOf(
  View.prototype,
  new Proxy(
    {},
    {
      get(_, key, view: View) {
        if (isIndex(key)) return view.access('read', Number(key));
        if (typeof key === 'string') throw new Error(`the explorer's arrays have no "${key}"`);
        return undefined;
      },
      set(target, key, value, view: View) {
        if (!isIndex(key)) return Reflect.set(target, key, value, view);
        view.write('write', Number(key), value);
        return true;
      },
    },
  ),
);

function isIndex(key: string | symbol): boolean {
  return typeof key === 'string' && key.charCodeAt(0) <= 0x39;
}

function viewOf(buffer: SharedMemory, width: number, offset = 0, length?: number): View {
  const available = (buffer.byteLength - offset) / width;
  if (length !== undefined && length > available) throw new RangeError('the array exceeds its buffer');
  return new View(buffer, width, offset, length ?? available);
}

function arrayType(Real: Int32ArrayConstructor | Uint8ArrayConstructor | BigInt64ArrayConstructor): object {
  function TypedArray(source: unknown, offset?: number, length?: number) {
    if (source instanceof SharedMemory) return viewOf(source, Real.BYTES_PER_ELEMENT, offset, length);
    return new Real(source as ArrayBuffer, offset, length);
  }
  TypedArray.prototype = Real.prototype;
  return Object.setPrototypeOf(TypedArray, Real);
}

/** Returns an atomic operation that combines an element with an operand. */
const combining = (name: string, combine: (element: number, operand: number) => number) => {
  return (view: View, index: number, operand: number) =>
    view.access(name, index, element => combine(element as number, operand));
};

const notificationOf = (view: View, index: number) => view.buffer.cell(`notified ${view.offsetOf(index)}`);

const ATOMICS = {
  load: (view: View, index: number) => view.access('load', index),
  store: (view: View, index: number, value: Value) => view.write('store', index, value),
  add: combining('add', (element, operand) => element + operand),
  sub: combining('sub', (element, operand) => element - operand),
  and: combining('and', (element, operand) => element & operand),
  or: combining('or', (element, operand) => element | operand),
  exchange: combining('exchange', (_, operand) => operand),
  compareExchange: (view: View, index: number, expected: Value, value: Value) =>
    view.access('compareExchange', index, element => (element === expected ? value : element)),
  /** Unlike the real one, it needs no notification. Only the programs of tests use it. */
  wait: (view: View, index: number, value: number) =>
    machine.perform({ ...load('wait', view.buffer.cell(view.offsetOf(index))), blockedAt: value }),
  /** Takes two steps where the real one takes one, which adds a spurious wake-up. A word may have one waiter. */
  waitAsync(view: View, index: number, value: number) {
    const cell = notificationOf(view, index);
    machine.perform(store('waitAsync', cell, 0));
    if (view.access('waitAsync', index) !== value) return { async: false, value: 'not-equal' };
    return {
      async: true,
      // biome-ignore lint/suspicious/noThenProperty: It stands for a promise.
      value: { then: (callback: () => void) => void (machine.waiter = { cell, callback }) },
    };
  },
  notify: (view: View, index: number) => machine.perform(store('notify', notificationOf(view, index), 1)),
};

export const GLOBALS = {
  SharedArrayBuffer: SharedMemory,
  Atomics: ATOMICS,
  Int32Array: arrayType(Int32Array),
  Uint8Array: arrayType(Uint8Array),
  BigInt64Array: arrayType(BigInt64Array),
  Buffer: Object.assign(Object.create(Buffer), {
    from: (source: string, offset?: number, length?: number) =>
      (source as unknown) instanceof SharedMemory
        ? viewOf(source as never, 1, offset, length)
        : Buffer.from(source as never, offset, length),
    // A thread must be deterministic, so its memory has no leftovers.
    allocUnsafeSlow: (size: number) => Buffer.alloc(size),
  }),
  setImmediate: (callback: () => void) => machine.immediates.push(callback),
};
