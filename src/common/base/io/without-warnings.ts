/** Loading an experimental module of Node.js warns, which would put a line of plain text into the log. */
export function withoutWarnings<T>(loadModule: () => T): T {
  const { emitWarning } = process;
  process.emitWarning = () => undefined;
  try {
    return loadModule();
  } finally {
    process.emitWarning = emitWarning;
  }
}
