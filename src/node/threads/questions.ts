/** Carries an operator's questions (clients/questions.ts) to worker threads, over their control ports. */
import { AssertionError } from '../../base/assert.js';
import type { Log } from '../../base/env.js';
import { ANSWER_MS_MAX, type Kind, type Question, type Responder } from '../../clients/questions.js';

export interface QuestionControl {
  readonly kind: 'question';
  readonly id: number;
  readonly question: Question;
}

export interface AnswerReport {
  readonly kind: 'answer';
  readonly id: number;
  /** Undefined if the thread could not answer. */
  readonly answer: unknown;
}

/** The most questions that wait for this node's threads. Further ones get no answer. */
const WAITING_MAX = 4_096;

/** The main thread's side. */
export class ThreadQuestions {
  private readonly waiting = new Map<number, (answer: unknown) => void>();
  private lastId = 0;

  /** Resolves with the thread's answer, or with undefined if none comes in time. */
  ask(thread: { send(control: QuestionControl): void }, question: Question): Promise<unknown> {
    if (this.waiting.size >= WAITING_MAX) return Promise.resolve(undefined);
    const id = ++this.lastId;
    return new Promise(resolve => {
      const timer = setTimeout(() => this.onAnswer({ id, answer: undefined }), ANSWER_MS_MAX).unref();
      this.waiting.set(id, answer => {
        clearTimeout(timer);
        resolve(answer);
      });
      thread.send({ kind: 'question', id, question });
    });
  }

  onAnswer({ id, answer }: Omit<AnswerReport, 'kind'>): void {
    this.waiting.get(id)?.(answer);
    this.waiting.delete(id);
  }
}

/**
 * Answers a question in a worker thread. A question may come from another release, so one that is unknown or fails is
 * logged and gets no answer, instead of ending the thread. Only a violated invariant rejects.
 */
export async function answerQuestion(
  responder: Partial<Responder<Kind>>,
  { id, question: { kind, request } }: QuestionControl,
  log: Log,
): Promise<AnswerReport> {
  try {
    return { kind: 'answer', id, answer: await responder[kind]!(request as never) };
  } catch (error) {
    if (error instanceof AssertionError) throw error;
    log.error({ question: kind, err: String(error) }, "an operator's question could not be answered");
    return { kind: 'answer', id, answer: undefined };
  }
}
