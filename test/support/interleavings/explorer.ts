/**
 * Runs two threads under every interleaving of their accesses to shared memory, as CHESS and loom do. The threads are the
 * product's own code, compiled with the stand-ins of shared-memory.ts in place of `SharedArrayBuffer`, `Atomics` and the
 * typed arrays.
 *
 * JavaScript cannot suspend a function, but a thread is determined by the results of its accesses. A `Position` in a
 * thread is therefore the list of the results so far. To learn what follows a new position, the explorer runs the thread
 * from its start, answers its accesses from that list, and records the further ones. A state is two positions and the
 * content of the memory.
 *
 * Schedules that differ only in the order of accesses that do not conflict have the same outcome, so the search plays one of
 * them. It compares the second thread's next access with all that the first would make if it ran on alone. Without a
 * conflict, that access goes first. With one, the search tries both orders. It continues from a state only once, and
 * `Thread.checkpoint` lets different histories reach the same state.
 *
 * The memory is sequentially consistent, and plain accesses are steps like atomic ones. Real processors promise that only
 * to code without data races, so a race is a failure unless the protocol allows it. So is a schedule that never ends.
 */
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { compileFunction } from 'node:vm';
import { ROOT } from '../project-files.js';
import { bundle } from '../sim/bundle.js';
import type { Edit } from '../sim/mutation.js';
import type { Protocol, Scenario, Thread } from './protocol.js';
import {
  type Access,
  type Cell,
  GLOBALS,
  isPlain,
  load,
  type Machine,
  useMachine,
  type Value,
  View,
} from './shared-memory.js';

/** A thread or a schedule with this many accesses is taken to loop for ever. */
const STEPS_MAX = 10_000;
/** Unwinds a thread whose further accesses are not needed. */
const STOP = Symbol('stop');

/** Compiles a file that exports `PROTOCOL`, with the product's source after `edits`. */
export async function loadProtocol(file: string, edits: readonly Edit[]): Promise<Protocol<unknown>> {
  const filename = join(ROOT, `${file}.bundle.cjs`);
  const parameters = ['exports', 'require', ...Object.keys(GLOBALS)];
  const script = compileFunction(await bundle(file, edits, 'cjs'), parameters, { filename });
  const exports = {};
  script(exports, createRequire(filename), ...Object.values(GLOBALS));
  return (exports as { PROTOCOL: Protocol<unknown> }).PROTOCOL;
}

/** A schedule breaks the protocol. */
export class Violation extends Error {}

/**
 * Plays one case under every interleaving, and returns their number. Most of those that only reorder independent accesses
 * count as one. A failure names the case and the schedule.
 */
export function explore<Case>(protocol: Protocol<Case>, each: Case): number {
  return new Explorer(protocol, each).explore();
}

/** The content of all cells. Equal contents are the same object. */
class Memory {
  readonly id: number;
  private readonly values: readonly Value[];
  private readonly known: Map<string, Memory>;
  private readonly successors: Map<Value, Memory>[] = [];

  constructor(values: readonly Value[] = [], known = new Map<string, Memory>()) {
    this.id = known.size;
    this.values = values;
    this.known = known.set(values.join(), this);
  }

  at({ index }: Cell): Value {
    return this.values[index] ?? 0;
  }

  after({ cell, update }: Access): Memory {
    const value = update?.(this.at(cell));
    if (value === undefined || value === this.at(cell)) return this;
    const successors = (this.successors[cell.index] ??= new Map());
    let next = successors.get(value);
    if (next !== undefined) return next;
    const values = [...this.values];
    while (values.length < cell.index) values.push(0);
    values[cell.index] = value;
    while (values.at(-1) === 0) values.pop();
    next = this.known.get(values.join()) ?? new Memory(values, this.known);
    successors.set(value, next);
    return next;
  }
}

/** A point in a thread, which it has reached by the result of the access at `parent`. */
class Position {
  readonly id: number;
  readonly parent: Position | null;
  readonly result: Value;
  /** The next access, or null if the thread has ended. */
  access: Access | null = null;
  error: Error | null = null;
  /** The notes so far. They are recorded only where the thread may stay for good. */
  notes: readonly unknown[] = [];
  readonly next = new Map<Value, Position>();

  constructor(id: number, parent: Position | null, result: Value) {
    this.id = id;
    this.parent = parent;
    this.result = result;
  }
}

interface State {
  readonly positions: readonly [Position, Position];
  readonly memory: Memory;
}

interface Step {
  readonly thread: number;
  readonly access: Access;
  readonly before: Memory;
  readonly after: Memory;
}

/** The steps that the first thread would take alone, and the cell for whose change it would then wait. */
interface Lookahead {
  readonly steps: readonly Step[];
  readonly awaited: Cell | undefined;
}

class Explorer<Case> implements Machine {
  perform!: Machine['perform'];
  readonly replayed: Value[] = [];
  immediates: (() => void)[] = [];
  waiter: Machine['waiter'] = null;
  private readonly protocol: Protocol<Case>;
  private readonly case: Case;
  private scenario!: Scenario;
  private cellCount = 0;
  private bufferCount = 0;
  private positionCount = 0;
  private readonly checkpoints = new Map<string, Position>();
  /** The states with a choice. Each has the number of its schedules, or 0 while the search is within the state. */
  private readonly visited = new Map<string, number>();
  private readonly judged = new Set<string>();
  private readonly schedule: Step[] = [];

  constructor(protocol: Protocol<Case>, each: Case) {
    this.protocol = protocol;
    this.case = each;
  }

  newCell(name: string): Cell {
    return { index: this.cellCount++, name };
  }

  newBuffer(): number {
    return this.bufferCount++;
  }

  explore(): number {
    useMachine(this);
    const memory = this.runAlone(
      new Memory(),
      () => void (this.scenario = this.protocol.scenarioOf(this.case)),
    );
    return this.search({
      positions: [this.record(0, null, 0, memory), this.record(1, null, 0, memory)],
      memory,
    });
  }

  // -- The search ----------------------------------------------------------------------------------------------

  /** Plays all schedules from a state on, and returns their number. */
  private search(state: State): number {
    for (let ahead: Lookahead | null = null; ;) {
      this.checkErrors(state);
      const next = stepAt(1, state.positions[1], state.memory);
      const isEnabled = enabledAt(state.positions[1], state.memory) !== null;
      ahead ??= this.lookAhead(state, next);
      const conflict = next === null ? -1 : ahead.steps.findIndex(step => this.conflicts(step, next));
      if (isEnabled && conflict >= 0) return this.tryBothOrders(state, conflict + 1);
      if (isEnabled) {
        // The first thread's steps stay the same, unless this one ends its wait.
        if (next!.access.cell === ahead.awaited) ahead = null;
        state = this.advance(state, 1, 1);
      } else if (ahead.steps.length > 0) {
        state = this.advance(state, 0, conflict >= 0 ? conflict + 1 : ahead.steps.length);
        ahead = null;
      } else {
        this.judge(state);
        return 1;
      }
    }
  }

  /** The last of the first thread's next `count` steps conflicts with the second thread's next. */
  private tryBothOrders(state: State, count: number): number {
    const { schedule, visited } = this;
    const key = `${state.positions[0].id} ${state.positions[1].id} ${state.memory.id}`;
    const known = visited.get(key);
    if (known === 0) this.fail('the threads can repeat the last steps for ever');
    if (known !== undefined) return known;
    visited.set(key, 0);
    const { length } = schedule;
    const atConflict = this.advance(state, 0, count - 1);
    const [one, other] = atConflict.positions.map(({ access }) => access!) as [Access, Access];
    if (this.isRace(one, other))
      this.fail(`a data race follows: ${one.name} and ${other.name} of ${one.cell.name}`);
    const firstAhead = this.search(this.advance(atConflict, 0, 1));
    schedule.length = length;
    const all = firstAhead + this.search(this.advance(state, 1, 1));
    visited.set(key, all);
    return all;
  }

  /** Returns the steps that the first thread would take alone, up to the first that conflicts with `next`. */
  private lookAhead(state: State, next: Step | null): Lookahead {
    const steps: Step[] = [];
    let { memory } = state;
    for (let position = state.positions[0]; ;) {
      if (enabledAt(position, memory) === null) return { steps, awaited: position.access?.cell };
      const step = stepAt(0, position, memory)!;
      if (steps.push(step) > STEPS_MAX) this.fail('the first thread does not end');
      if (next !== null && this.conflicts(step, next)) return { steps, awaited: undefined };
      position = this.positionAfter(position, step);
      memory = step.after;
    }
  }

  /** Appends steps of one thread to the schedule. */
  private advance({ positions, memory }: State, thread: 0 | 1, count: number): State {
    let position = positions[thread];
    for (let left = count; left > 0; left--) {
      const step = stepAt(thread, position, memory)!;
      if (this.schedule.push(step) > STEPS_MAX) this.fail('the schedule does not end');
      position = this.positionAfter(position, step);
      memory = step.after;
    }
    return { positions: thread === 0 ? [position, positions[1]] : [positions[0], position], memory };
  }

  private positionAfter(position: Position, { thread, access, before, after }: Step): Position {
    const result = access.result(before.at(access.cell));
    return position.next.get(result) ?? this.record(thread, position, result, after);
  }

  /** A write of the value that its cell has already counts as a read, unless it would be a race. */
  private conflicts(one: Step, other: Step): boolean {
    if (one.access.cell !== other.access.cell) return false;
    return one.before !== one.after || other.before !== other.after || this.isRace(one.access, other.access);
  }

  /** Takes two accesses to one cell. */
  private isRace(one: Access, other: Access): boolean {
    const hasWrite = one.update !== undefined || other.update !== undefined;
    return !this.protocol.allowsRaces && hasWrite && (isPlain(one) || isPlain(other));
  }

  private checkErrors({ positions }: State): void {
    for (const { error } of positions) if (error !== null) this.fail(error.message, error);
  }

  private judge({ positions, memory }: State): void {
    const notes = positions.map(position => position.notes);
    const key = `${memory.id} ${JSON.stringify(notes)}`;
    if (this.judged.has(key)) return;
    this.judged.add(key);
    try {
      this.runAlone(memory, () => this.scenario.judge(notes));
    } catch (error) {
      this.fail((error as Error).message, error);
    }
  }

  // -- Running code --------------------------------------------------------------------------------------------

  /** Runs code that no thread interrupts, and returns the memory that it leaves. */
  private runAlone(memory: Memory, run: () => void): Memory {
    this.perform = access => {
      const result = access.result(memory.at(access.cell));
      memory = memory.after(access);
      return result;
    };
    run();
    return memory;
  }

  private runThread(thread: number, notes: unknown[], checkpoint: Thread['checkpoint']): void {
    this.immediates = [];
    this.waiter = null;
    this.scenario.threads[thread]!({ notes, checkpoint, runTask: waits => this.runTask(waits) });
  }

  private runTask(waits: boolean): boolean {
    const { waiter } = this;
    if (this.immediates.length > 0) this.immediates.shift()!();
    else if (waiter === null) return false;
    else {
      const look: Access = { ...load('event loop', waiter.cell), update: () => 0 };
      if (this.perform(waits ? { ...look, blockedAt: 0 } : look) === 0) return false;
      this.waiter = null;
      waiter.callback();
    }
    return true;
  }

  /**
   * Returns the position that follows `parent` with a new result. Beyond it the thread runs on alone in `memory`, so that
   * one run records many positions, until it ends, blocks or reaches a known checkpoint.
   */
  private record(thread: number, parent: Position | null, result: Value, memory: Memory): Position {
    const start = new Position(this.positionCount++, parent, result);
    parent?.next.set(result, start);
    const { replayed } = this;
    for (let at = start; at.parent !== null; at = at.parent) replayed.push(at.result);
    const notes: unknown[] = [];
    let position = start;
    let isStopped = false;
    const keys: string[] = [];
    const stop = (): never => {
      isStopped = true;
      throw STOP;
    };
    this.perform = access => {
      if (replayed.length > 0) return replayed.pop()!;
      // The `finally` blocks of a stopped thread get here.
      if (isStopped) stop();
      if (this.positionCount - start.id > STEPS_MAX) throw new Error('the thread does not end');
      position.access = access;
      if (access.blockedAt !== undefined) position.notes = [...notes];
      if (enabledAt(position, memory) === null) stop();
      const next = new Position(this.positionCount++, position, access.result(memory.at(access.cell)));
      position.next.set(next.result, next);
      position = next;
      memory = memory.after(access);
      return next.result;
    };
    const checkpoint: Thread['checkpoint'] = (state, ignored) => {
      if (replayed.length > 0) return;
      const key = describe([thread, notes, state, this.immediates.length, this.waiter !== null], ignored);
      const known = this.checkpoints.get(key) ?? position;
      this.checkpoints.set(key, known);
      if (known === position) return void keys.push(key);
      // The position is given up, also by the checkpoints that the thread has passed since its last access.
      for (const earlier of keys)
        if (this.checkpoints.get(earlier) === position) this.checkpoints.set(earlier, known);
      position.parent!.next.set(position.result, known);
      stop();
    };
    try {
      this.runThread(thread, notes, checkpoint);
      position.notes = notes;
    } catch (error) {
      if (!isStopped) position.error = error as Error;
    }
    if (replayed.length > 0)
      throw new Error(`thread ${thread} is not deterministic`, { cause: position.error });
    return parent?.next.get(result) ?? start;
  }

  // -- Failures ------------------------------------------------------------------------------------------------

  private fail(reason: string, cause?: unknown): never {
    // These errors mean that a program or an edit no longer fits the source.
    if (cause instanceof ReferenceError || cause instanceof TypeError) throw cause;
    const callers = [0, 1].map(thread => this.callersOf(thread));
    const cellsOf = (steps: readonly Step[]) => new Set(steps.map(({ access }) => access.cell));
    const cells = [0, 1].map(thread => cellsOf(this.schedule.filter(step => step.thread === thread)));
    const changed = cellsOf(this.schedule.filter(({ before, after }) => before !== after));
    const lines = this.schedule.flatMap(({ thread, access, before, after }) => {
      const caller = callers[thread]!.shift();
      if (!cells[1 - thread]!.has(access.cell) || !changed.has(access.cell)) return [];
      const [old, next] = [before, after].map(memory => memory.at(access.cell));
      const change = old === next ? old : `${old} -> ${next}`;
      return `${'    '.repeat(thread)}thread ${thread}, ${caller}: ${access.name} ${access.cell.name} = ${change}`;
    });
    const heading = 'The schedule, as far as it concerns words that change and that both threads use:';
    throw new Violation([reason, `The case: ${JSON.stringify(this.case)}`, heading, ...lines].join('\n'), {
      cause,
    });
  }

  /** Runs a thread's part of the schedule again, and returns the name of the function that makes each access. */
  private callersOf(thread: number): string[] {
    const steps = this.schedule.filter(step => step.thread === thread);
    const callers: string[] = [];
    this.perform = () => {
      const step = steps[callers.length];
      if (step === undefined) throw STOP;
      const frame = new Error().stack!.split('\n').find(line => line.includes('.bundle.cjs'));
      callers.push(/at (.+) \(/.exec(frame ?? '')?.[1] ?? 'program');
      return step.access.result(step.before.at(step.access.cell));
    };
    try {
      this.runThread(thread, [], () => undefined);
    } catch {
      // The thread has reached the end of the schedule, or the error that is being reported.
    }
    return callers;
  }
}

/** Returns a thread's next access, or null if the thread has ended or is blocked. */
function enabledAt({ access }: Position, memory: Memory): Access | null {
  return access === null || access.blockedAt === memory.at(access.cell) ? null : access;
}

/** Returns a thread's next step, even if it is blocked, or null if the thread has ended. */
function stepAt(thread: number, { access }: Position, before: Memory): Step | null {
  return access && { thread, access, before, after: before.after(access) };
}

/** Returns a text that differs for objects with different fields. The objects must not refer to each other in a circle. */
function describe(value: unknown, ignored?: ReadonlySet<string>): string {
  if (typeof value === 'function' || value instanceof View) return '';
  if (typeof value !== 'object' || value === null) return String(value);
  if (Buffer.isBuffer(value)) return value.toString('hex');
  const fields = value instanceof Map || value instanceof Set ? [...value] : value;
  let text = '{';
  for (const name of Object.keys(fields))
    if (!ignored?.has(name)) text += `${describe((fields as Record<string, unknown>)[name], ignored)},`;
  return `${text}}`;
}
