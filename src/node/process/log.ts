import { createRequire } from 'node:module';
import { destination, type Logger, pino } from 'pino';
import type { PrettyOptions } from 'pino-pretty';
import type { Log } from '../../base/env.js';
import type { Config } from '../../config/config.js';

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
function prettyStream(options: PrettyOptions): NodeJS.WritableStream {
  return createRequire(import.meta.url)('pino-pretty')(options);
}

/** Returns whether the log is formatted for people rather than as JSON lines. */
export function isPretty({ format }: Config['log']): boolean {
  return format === 'pretty' || (format === 'auto' && process.stderr.isTTY);
}

/**
 * Creates the log of one thread. It writes to standard error, because standard output belongs to a command's result.
 *
 * Writes are synchronous, so the last lines before a crash are not lost and lines of different threads do not mix. The
 * data path never logs per message. `thread` names the writer in every entry, unless the entry has such a field to name
 * the thread that it is about. No key appears twice.
 *
 * @param stream replaces standard error in tests.
 */
export function createLog(settings: Config['log'], thread: string, stream?: NodeJS.WritableStream): Log {
  const sink = stream ?? destination({ fd: STDERR, sync: true });
  const target = isPretty(settings)
    ? prettyStream({
        destination: sink,
        sync: true,
        colorize: process.stderr.isTTY,
        ignore: 'pid,hostname',
        translateTime: 'SYS:HH:MM:ss.l',
      })
    : sink;
  // pino-pretty parses the JSON, which would undo a single escape.
  const escapePrefix = isPretty(settings) ? '\\\\u' : '\\u';
  const logger: Logger = pino(
    {
      level: settings.level,
      base: null,
      mixin: () => ({ thread }),
      formatters: { log: withoutReservedKeys },
      hooks: { streamWrite: line => escapeControls(line, escapePrefix) },
    },
    target,
  );
  return logger;
}

/** Changes the level of a log that {@link createLog} has made. */
export function setLogLevel(log: Log, level: Config['log']['level']): void {
  (log as Logger).level = level;
}
