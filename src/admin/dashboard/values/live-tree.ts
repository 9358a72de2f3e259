/** The messages that were published while the page of topics was open, as a tree of topic levels. */

export const LEVELS_MAX = 20_000;
export const VALUES_PER_TOPIC_MAX = 500;
/** The most values that the tree keeps beside the latest of each topic. One of more than 1 kB counts several times. */
export const EARLIER_VALUES_MAX = 30_000;

export class LiveLevel<Value> {
  readonly children = new Map<string, LiveLevel<Value>>();
  /** The last messages to this very topic, oldest first. */
  readonly values: Value[] = [];
  /** The number of messages to this level and below it. */
  messages = 0;
  /** The number of topics with a message at this level and below it. */
  topics = 0;
}

export class LiveTree<Value> {
  readonly root = new LiveLevel<Value>();
  /** The topic that is on display. It gets its levels and its values even if the tree is full. */
  watched: string | undefined;
  /** True if a topic was left out, because the tree has {@link LEVELS_MAX} levels. */
  isFull = false;
  private levels = 0;
  private earlierValues = 0;
  private readonly weightOf: (value: Value) => number;

  constructor(weightOf: (value: Value) => number = () => 1) {
    this.weightOf = weightOf;
  }

  add(topic: string, value: Value): void {
    const isWatched = topic === this.watched;
    if (this.levels >= LEVELS_MAX && !isWatched && this.find(topic) === undefined) {
      this.isFull = true;
      return;
    }
    const path = [this.root];
    for (const name of topic.split('/')) {
      const { children } = path.at(-1)!;
      if (!children.has(name)) {
        children.set(name, new LiveLevel());
        this.levels++;
      }
      path.push(children.get(name)!);
    }
    const { values } = path.at(-1)!;
    const isNew = values.push(value) === 1;
    for (const level of path) {
      level.messages++;
      if (isNew) level.topics++;
    }
    if (isNew) return;
    this.earlierValues += this.weightOf(values.at(-2)!);
    const isOver = !isWatched && this.earlierValues > EARLIER_VALUES_MAX;
    if (values.length > VALUES_PER_TOPIC_MAX || isOver) this.earlierValues -= this.weightOf(values.shift()!);
  }

  find(topic: string): LiveLevel<Value> | undefined {
    return topic
      .split('/')
      .reduce<LiveLevel<Value> | undefined>((level, name) => level?.children.get(name), this.root);
  }

  /** Yields the topics that have a message. */
  *topics(level = this.root, parent?: string): Iterable<string> {
    for (const [name, child] of level.children) {
      const topic = parent === undefined ? name : `${parent}/${name}`;
      if (child.values.length > 0) yield topic;
      yield* this.topics(child, topic);
    }
  }
}

export type TreeOrder = 'name' | 'messages' | 'topics';

const BY_NUMBERS = new Intl.Collator('en', { numeric: true }).compare;

/** Sorts names alphabetically, or by a count of their levels, the highest first. */
export function sortedNames(
  names: Iterable<string>,
  order: TreeOrder,
  levelOf: (name: string) => LiveLevel<unknown> | undefined,
): string[] {
  return Array.from(names, name => ({ name, count: order === 'name' ? 0 : (levelOf(name)?.[order] ?? 0) }))
    .sort((one, other) => other.count - one.count || BY_NUMBERS(one.name, other.name))
    .map(({ name }) => name);
}
