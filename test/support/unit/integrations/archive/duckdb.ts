/** Runs DuckDB, which is an independent reader of the archive's files. Suites that use it skip with `lacksProgram('duckdb')`. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

/** Returns the rows of a query. Relative paths in it begin at `cwd`. */
export async function duckdb<Row = Record<string, unknown>>(sql: string, cwd?: string): Promise<Row[]> {
  const args = ['-no-init', '-json', '-c', sql];
  const { stdout } = await promisify(execFile)('duckdb', args, { cwd, maxBuffer: 2 ** 28 });
  // Some versions print this for a result without rows.
  return ['', '[{]'].includes(stdout.trim()) ? [] : JSON.parse(stdout);
}
