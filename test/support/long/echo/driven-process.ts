/** A process that a test drives: it reads commands as lines of JSON, and answers each by a line. */
import { type ChildProcess, spawn } from 'node:child_process';
import { dirname, join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { DEADLINE_MS } from '../../e2e/deadline.js';
import { randomFor } from '../../seed.js';

const CLI = resolve(process.env.SHOALMQ_CLI ?? 'dist/cli.js');
const LOG_LINES_MAX = 200;

/** The input and the result of each command. */
export type CommandTable<C> = {
  readonly [K in keyof C]: { readonly with: unknown; readonly gives: unknown };
};

/** A line of the process's output: it is ready, it reports an event, or it answers a command. */
export type Line<Event = unknown> =
  { readonly ready: true } | { readonly event: Event } | { readonly answer: number; readonly value: unknown };

export abstract class DrivenProcess<Settings extends { readonly name: string }, C extends CommandTable<C>> {
  readonly name: string;
  readonly settings: Settings;
  starts = 0;
  /** The exit code, if the process has ended since its last start. */
  ended: number | undefined;
  private readonly program: string;
  /** The command words before `node`, such as `ip netns exec NAMESPACE`. */
  private readonly prefix: readonly string[];
  private child: ChildProcess | undefined;
  private exited: Promise<number | null> = Promise.resolve(null);
  private readonly waiting = new Map<number, (value: unknown) => void>();
  private number = 0;
  private lines: string[] = [];

  /** `program` is the path of the compiled script, relative to the folder of the CLI. */
  constructor(program: string, settings: Settings, prefix: readonly string[]) {
    this.name = settings.name;
    this.program = join(dirname(CLI), program);
    this.settings = settings;
    this.prefix = prefix;
  }

  get isRunning(): boolean {
    return this.child !== undefined && this.ended === undefined;
  }

  async start(): Promise<void> {
    const settings = { ...this.settings, seed: randomFor(`${this.name} ${this.starts}`).u32() };
    const [file, ...args] = [...this.prefix, process.execPath, this.program, JSON.stringify(settings)];
    const child = spawn(file!, args, { stdio: ['pipe', 'pipe', 'pipe'] });
    this.child = child;
    this.ended = undefined;
    this.starts++;
    this.exited = new Promise(done => child.once('exit', code => done(code)));
    void this.exited.then(code => {
      if (this.child === child) this.ended = code ?? -1;
    });
    // A command may be written to a process that is dying.
    child.stdin.on('error', () => undefined);
    createInterface({ input: child.stderr }).on('line', line => this.keep(line));
    const ready = new Promise<boolean>(done => {
      createInterface({ input: child.stdout }).on('line', text => {
        const line = JSON.parse(text) as Line;
        if ('ready' in line) done(true);
        else if ('event' in line) this.onEvent(line.event);
        else this.take(line.answer, line.value);
      });
    });
    const guard = setTimeout(() => child.kill('SIGKILL'), DEADLINE_MS);
    const isReady = await Promise.race([ready, this.exited.then(() => false)]);
    clearTimeout(guard);
    if (!isReady) throw new Error(`${this.name} did not start:\n${this.log()}`);
  }

  /** Handles an event that the process reports by itself. */
  protected onEvent(_event: unknown): void {}

  /** Sends a command and returns its result. Fails at the deadline if the process dies before it answers. */
  call<K extends keyof C & string>(name: K, input: C[K]['with']): Promise<C[K]['gives']> {
    const number = ++this.number;
    return new Promise((done, fail) => {
      const guard = setTimeout(() => {
        this.waiting.delete(number);
        fail(new Error(`${this.name} does not answer ${name}:\n${this.log()}`));
      }, DEADLINE_MS);
      this.waiting.set(number, value => {
        clearTimeout(guard);
        done(value as C[K]['gives']);
      });
      this.child!.stdin!.write(`${JSON.stringify({ number, name, input })}\n`);
    });
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.child?.kill(signal);
  }

  async kill9(): Promise<void> {
    this.child?.kill('SIGKILL');
    await this.exited;
    this.child = undefined;
  }

  /** Sends SIGTERM and returns the exit code. Kills the process at the deadline. */
  async stop(): Promise<number | null> {
    const { child } = this;
    if (child === undefined) return 0;
    child.kill('SIGTERM');
    const guard = setTimeout(() => child.kill('SIGKILL'), DEADLINE_MS);
    const code = await this.exited;
    clearTimeout(guard);
    this.child = undefined;
    return code;
  }

  log(): string {
    return this.lines.map(line => `  | ${line}`).join('\n');
  }

  private take(number: number, value: unknown): void {
    this.waiting.get(number)?.(value);
    this.waiting.delete(number);
  }

  private keep(line: string): void {
    this.lines.push(line);
    if (this.lines.length > LOG_LINES_MAX) this.lines.shift();
  }
}
