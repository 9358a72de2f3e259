import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { ShoalError } from '../../../../src/common/base/errors.js';
import { DataDir, STORAGE_VERSION } from '../../../../src/storage/kv/io/data-dir.js';
import { lacksProc } from '../../../support/requirements.js';

const root = mkdtempSync(join(tmpdir(), 'shoal-dir-'));
let made = 0;
const fresh = () => join(root, `${made++}`);
afterAll(() => rmSync(root, { recursive: true, force: true }));

function codeOf(path: string): string {
  try {
    new DataDir(path).close();
  } catch (error) {
    if (error instanceof ShoalError) return error.code;
    throw error;
  }
  return 'none';
}

describe('DataDir', () => {
  it('is held by one at a time and let go', () => {
    const path = fresh();
    const held = new DataDir(path);
    expect(codeOf(path)).toBe('SHOAL_DATA_DIR_LOCKED');
    held.close();
    held.close();
    expect(codeOf(path)).toBe('none');
  });

  it.skipIf(lacksProc())('takes over from a process that was killed', async () => {
    const path = fresh();
    new DataDir(path).close();
    const child = spawn(process.execPath, ['-e', 'process.stdin.resume()']);
    const stat = readFileSync(`/proc/${child.pid}/stat`, 'utf8');
    const started = stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19];
    const held = new DataDir(path);
    const mark = JSON.parse(readFileSync(join(path, 'lock'), 'utf8'));
    held.close();
    writeFileSync(join(path, 'lock'), JSON.stringify({ ...mark, pid: child.pid, startedAt: started }));
    expect(codeOf(path)).toBe('SHOAL_DATA_DIR_LOCKED');
    child.kill('SIGKILL');
    await new Promise(resolve => child.on('exit', resolve));
    expect(codeOf(path)).toBe('none');
  });

  it.skipIf(lacksProc())('is not fooled by another process with the same number', () => {
    const path = fresh();
    const held = new DataDir(path);
    const mark = JSON.parse(readFileSync(join(path, 'lock'), 'utf8'));
    held.close();
    writeFileSync(join(path, 'lock'), JSON.stringify({ ...mark, startedAt: '1' }));
    expect(codeOf(path)).toBe('none');
  });

  it('relies on the heartbeat for an owner whose process it cannot see', () => {
    const path = fresh();
    const held = new DataDir(path);
    const mark = JSON.parse(readFileSync(join(path, 'lock'), 'utf8'));
    held.close();
    const lock = join(path, 'lock');
    for (const text of [JSON.stringify({ ...mark, bootId: 'elsewhere' }), 'torn']) {
      writeFileSync(lock, text);
      expect(codeOf(path)).toBe('SHOAL_DATA_DIR_LOCKED');
      const past = new Date(Date.now() - 60_000);
      utimesSync(lock, past, past);
      expect(codeOf(path)).toBe('none');
    }
  });

  it('leaves its lock untouched for minutes, but answers a process that cannot see it', async () => {
    const { setImmediate: realImmediate } = globalThis;
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    /** Lets time pass, and each heartbeat finish its file operations. */
    const advance = async (ms: number) => {
      for (let passedMs = 0; passedMs < ms; passedMs += 1000) {
        vi.advanceTimersByTime(1000);
        while (owner.isTouching) await new Promise(realImmediate);
      }
    };
    const path = fresh();
    const [owner, lock] = [new DataDir(path), join(path, 'lock')];
    writeFileSync(lock, 'of another container');
    await advance(2000);
    const { mtimeMs } = statSync(lock);
    await advance(600_000);
    expect(statSync(lock).mtimeMs).toBe(mtimeMs);
    for (const waitMs of [11_000, 3_600_000]) {
      expect(codeOf(path)).toBe('SHOAL_DATA_DIR_LOCKED');
      await advance(waitMs);
    }
    // The lock no longer has the owner's mark, so it stays as after a kill.
    owner.close();
    expect(codeOf(path)).toBe('SHOAL_DATA_DIR_LOCKED');
    vi.advanceTimersByTime(11_000);
    expect(codeOf(path)).toBe('none');
  });

  describe('with the lock of another container', () => {
    /** Opens a directory whose lock was touched `ageMs` ago. `onWait` is called when the wait begins. */
    function open(ageMs: number, onWait: (lock: string) => void): Promise<DataDir> {
      const path = fresh();
      new DataDir(path).close();
      const lock = join(path, 'lock');
      writeFileSync(lock, JSON.stringify({ pid: 1, startedAt: '1', bootId: '', pidNamespace: 'other' }));
      vi.useFakeTimers({ toFake: ['Date'] });
      onTestFinished(() => void vi.useRealTimers());
      utimesSync(lock, new Date(Date.now() - ageMs), new Date(Date.now() - ageMs));
      const info = () => queueMicrotask(() => onWait(lock));
      return DataDir.open(path, { debug() {}, info, warn() {}, error() {} });
    }

    it('is opened once the heartbeat has stayed away', async () => {
      (await open(1000, () => vi.setSystemTime(Date.now() + 9500))).close();
    });

    it('is refused at the next heartbeat', async () => {
      const opening = open(1000, lock => utimesSync(lock, new Date(), new Date()));
      await expect(opening).rejects.toMatchObject({ code: 'SHOAL_DATA_DIR_LOCKED' });
    });
  });

  it('refuses a newer version and lets the lock go', () => {
    const path = fresh();
    new DataDir(path).close();
    writeFileSync(join(path, 'version'), '99\n');
    expect(codeOf(path)).toBe('SHOAL_STORAGE_VERSION');
    writeFileSync(join(path, 'version'), '1\n');
    expect(codeOf(path)).toBe('none');
  });

  it('marks an older directory with the current version', () => {
    const path = fresh();
    new DataDir(path).close();
    const version = readFileSync(join(path, 'version'), 'utf8');
    expect(Number(version)).toBe(STORAGE_VERSION);
    writeFileSync(join(path, 'version'), '1\n');
    new DataDir(path).close();
    expect(readFileSync(join(path, 'version'), 'utf8')).toBe(version);
  });

  it('says that a directory cannot be used', () => {
    const path = fresh();
    writeFileSync(path, '');
    expect(codeOf(path)).toBe('SHOAL_DATA_DIR_UNUSABLE');
    expect(codeOf(join(path, 'below'))).toBe('SHOAL_DATA_DIR_UNUSABLE');
  });

  it.skipIf(lacksProc())('says so, too, where nothing can be made, and does not try for ever', () => {
    expect(codeOf('/proc/x')).toBe('SHOAL_DATA_DIR_UNUSABLE');
    expect(codeOf('/proc/x/y')).toBe('SHOAL_DATA_DIR_UNUSABLE');
  });

  it('is created with its parent directories', () => {
    const path = fresh();
    expect([codeOf(join(path, 'a', 'b')), codeOf(join(path, 'a', 'b'))]).toEqual(['none', 'none']);
  });
});
