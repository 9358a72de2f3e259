import { createRequire } from 'node:module';
import { isatty } from 'node:tty';
import { type Logger, pino } from 'pino';
import type { prettyFactory } from 'pino-pretty';
import type { Config } from '../../../broker/config/config.js';
import type { Log } from '../../../common/base/env.js';
import { processMemory } from '../../../common/base/io/process-memory.js';
import { LOG_MEMORY_BYTES, LogOutput } from './log-output.js';

const STDERR = 2;
/** The keys that pino writes itself. */
const RESERVED_KEYS: readonly string[] = ['level', 'time', 'msg'];

/** Renames a field such as `level` to `_level`, because a JSON reader would take it for the entry's own. */
function withoutReservedKeys(fields: Record<string, unknown>): Record<string, unknown> {
  if (!RESERVED_KEYS.some(key => key in fields)) return fields;
  return Object.fromEntries(
    Object.entries(fields).map(([key, value]) => [RESERVED_KEYS.includes(key) ? `_${key}` : key, value]),
  );
}

/** JSON escapes only the controls of ASCII. These others could steer a terminal, or reorder the text of a line. */
const CONTROLS = /[\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

function escapeControls(line: string, prefix: string): string {
  return line.replace(CONTROLS, control => prefix + control.charCodeAt(0).toString(16).padStart(4, '0'));
}

/** Loads pino-pretty only when it is needed, because loading it in every thread would slow down the start. */
function prettyFormat(): (line: string) => string {
  const pretty: { prettyFactory: typeof prettyFactory } = createRequire(import.meta.url)('pino-pretty');
  return pretty.prettyFactory({
    colorize: isatty(STDERR),
    ignore: 'pid,hostname',
    translateTime: 'SYS:HH:MM:ss.l',
  });
}

/** Returns whether the log is formatted for people rather than as JSON lines. */
export function isPretty({ format }: Config['log']): boolean {
  return format === 'pretty' || (format === 'auto' && isatty(STDERR));
}

let output: LogOutput | undefined;

/** Returns this thread's access to standard error, which never blocks. */
export function standardError(): LogOutput {
  if (output !== undefined) return output;
  // Node.js makes a socket non-blocking when it creates this stream.
  void process.stderr;
  const memory = processMemory('log', LOG_MEMORY_BYTES);
  output = new LogOutput(STDERR, memory);
  if (memory.isOwner) process.once('exit', () => output?.flush());
  return output;
}

/**
 * Creates the log of one thread. It writes to standard error, because standard output belongs to a command's result.
 *
 * The data path never logs per message. `thread` names the writer in every entry, unless the entry has such a field to name
 * the thread that it is about. No key appears twice.
 *
 * @param target replaces standard error in tests.
 */
export function createLog(
  settings: Config['log'],
  thread: string,
  target: { write(line: string): void; onGap?: LogOutput['onGap'] | undefined } = standardError(),
): Log {
  const format = isPretty(settings) ? prettyFormat() : undefined;
  // pino-pretty parses the JSON, which would undo a single escape.
  const escapePrefix = format === undefined ? '\\u' : '\\\\u';
  const logger: Logger = pino(
    {
      level: settings.level,
      base: null,
      mixin: () => ({ thread }),
      formatters: { log: withoutReservedKeys },
      hooks: { streamWrite: line => escapeControls(line, escapePrefix) },
    },
    { write: line => target.write(format?.(line) ?? line) },
  );
  target.onGap ??= omitted =>
    logger.error({ omitted }, 'log lines were dropped here, because standard error was blocked');
  return logger;
}

/** Changes the level of a log that {@link createLog} has made. */
export function setLogLevel(log: Log, level: Config['log']['level']): void {
  (log as Logger).level = level;
}
