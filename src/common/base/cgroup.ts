/**
 * Reads the memory controller of Linux's control groups, in versions 1 and 2. The kernel kills a process when the memory
 * that it cannot reclaim reaches the limit of the process's group or of an ancestor, whichever processes use that memory.
 */

/** Returns the text of a file, or undefined if it cannot be read. */
export type ReadText = (path: string) => string | undefined;

/** A control group with a memory limit. It survives structured cloning. */
export interface Cgroup {
  readonly version: 1 | 2;
  readonly directory: string;
  /** The limit at the time when the group was found. */
  readonly limitBytes: number;
}

/** A limit, and the memory that counts against it. */
export interface ContainerUsage {
  readonly limitBytes: number;
  /** The memory that the kernel cannot reclaim: anonymous and shared memory, its own, and in version 2 socket buffers. */
  readonly usedBytes: number;
  readonly socketBytes: number;
}

/** The memory of all processes in a control group. Its `limitBytes` may be `memory.high`, at which the kernel only throttles. */
export interface GroupUsage extends ContainerUsage {
  readonly directory: string;
  /** The limit at which the kernel kills a process. */
  readonly hardLimitBytes: number;
}

/**
 * The kernel reports some objects of open sockets together with its caches of files, which it can reclaim. That figure
 * therefore counts only up to these sizes, for each connection and for the process.
 */
const OBJECT_BYTES = { 1: 5 * 1024, 2: 1280 } as const;
const PROCESS_OBJECT_BYTES = { 1: 4 * 1024 * 1024, 2: 0 } as const;
/** Kernels before 5.18 report only these parts of their own memory. */
const KERNEL_PARTS = ['kernel_stack', 'pagetables', 'percpu', 'vmalloc', 'slab'];

/** Returns the groups that limit this process, outermost first. A limit above `machineBytes` does not. */
export function findCgroups(read: ReadText, machineBytes: number): Cgroup[] {
  const memberships = read('/proc/self/cgroup') ?? '';
  const legacyPath = /^\d+:(?:[^:]*,)?memory(?:,[^:]*)?:(.*)$/m.exec(memberships)?.[1];
  const version = legacyPath === undefined ? 2 : 1;
  const path = legacyPath ?? /^0::(.*)$/m.exec(memberships)?.[1];
  if (path === undefined) return [];
  const found: Cgroup[] = [];
  for (const directory of directoriesOf(path, version, read('/proc/self/mountinfo') ?? '')) {
    const { limitBytes } = limitsOf(version, directory, read, read(`${directory}/memory.stat`) ?? '');
    // A limit that is no lower than its parent's matters too, because that may be raised.
    if (limitBytes <= machineBytes) found.push({ version, directory, limitBytes });
  }
  return found;
}

/** Returns Infinity if there is no group. */
export function lowestLimitOf(groups: readonly { readonly limitBytes: number }[]): number {
  return Math.min(...groups.map(({ limitBytes }) => limitBytes));
}

/** Returns the directories from the outermost group that is mounted down to the group at `path`. */
function directoriesOf(path: string, version: 1 | 2, mounts: string): string[] {
  // The last mount on a directory hides the earlier ones.
  for (const line of mounts.split('\n').reverse()) {
    const [mount = '', fileSystem = ''] = line.split(' - ');
    const [type, , options = ''] = fileSystem.split(' ');
    if (version === 2 ? type !== 'cgroup2' : type !== 'cgroup' || !options.split(',').includes('memory'))
      continue;
    const [root = '', mountPoint = ''] = mount.split(' ').slice(3).map(unescapeOctal);
    const prefix = root === '/' ? root : `${root}/`;
    if (!`${path}/`.startsWith(prefix)) continue;
    const names = path.slice(prefix.length).split('/').filter(Boolean);
    if (names.includes('..')) continue;
    return [mountPoint, ...names.map((_, at) => [mountPoint, ...names.slice(0, at + 1)].join('/'))];
  }
  return [];
}

function unescapeOctal(text: string): string {
  return text.replace(/\\([0-7]{3})/g, (_, digits: string) =>
    String.fromCharCode(Number.parseInt(digits, 8)),
  );
}

/** A limit that is not set is larger than any memory. */
function limitsOf(
  version: 1 | 2,
  directory: string,
  read: ReadText,
  stat: string,
): Pick<GroupUsage, 'limitBytes' | 'hardLimitBytes'> {
  const limits =
    version === 1
      ? [fieldOf(stat, 'hierarchical_memory_limit')]
      : ['max', 'high'].map(name => Number(read(`${directory}/memory.${name}`)));
  const bytes = limits.map(limit => (limit > 0 ? limit : Number.POSITIVE_INFINITY));
  return { limitBytes: Math.min(...bytes), hardLimitBytes: bytes[0]! };
}

function fieldOf(stat: string, name: string): number {
  const at = `\n${stat}`.indexOf(`\n${name} `);
  return at < 0 ? 0 : Number.parseInt(stat.slice(at + name.length), 10);
}

/** Returns a group's present limit and use, or undefined if it cannot be read. A lifted limit is larger than any memory. */
export function readContainerUsage(
  { version, directory }: Cgroup,
  read: ReadText,
  connections: number,
): GroupUsage | undefined {
  const stat = read(`${directory}/memory.stat`);
  if (stat === undefined) return undefined;
  const group = { directory, ...limitsOf(version, directory, read, stat) };
  const sum = (...names: string[]) => names.reduce((bytes, name) => bytes + fieldOf(stat, name), 0);
  const objectBytesMax = PROCESS_OBJECT_BYTES[version] + connections * OBJECT_BYTES[version];
  if (version === 1) {
    // Version 1 keeps socket buffers in an account of their own, which does not count against the limit.
    const kernelBytes = Math.min(
      Number(read(`${directory}/memory.kmem.usage_in_bytes`) ?? 0),
      objectBytesMax,
    );
    return { ...group, usedBytes: sum('total_rss', 'total_shmem') + kernelBytes, socketBytes: 0 };
  }
  const cacheBytes = Math.max(0, sum('slab_reclaimable') - objectBytesMax);
  const kernelBytes = (sum('kernel') || sum(...KERNEL_PARTS)) - cacheBytes;
  return { ...group, usedBytes: sum('anon', 'shmem', 'sock') + kernelBytes, socketBytes: sum('sock') };
}
