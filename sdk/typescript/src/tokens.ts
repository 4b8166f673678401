// Retry tokens, with which the broker recognizes a repeated publish (docs/reference/http-api.md).
import { randomUUID } from "node:crypto";

/** From this feature level on, every node honours a token. */
export const TOKEN_LEVEL = 15;
const MAX_NUMBER = 32_767;

export interface Token {
  readonly name: string;
  readonly number: number;
}

export function tokenHeader({ name, number }: Token): Record<string, string> {
  return { "fanfold-retry-token": `${name}.${number}` };
}

/** Each name costs the brokers some memory, so a name is used again once its request has ended. */
export class Tokens {
  readonly #free: Token[] = [];

  take(): Token {
    return this.#free.pop() ?? { name: randomUUID(), number: 0 };
  }

  release({ name, number }: Token): void {
    if (number < MAX_NUMBER) this.#free.push({ name, number: number + 1 });
  }
}
