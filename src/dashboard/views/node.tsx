import type { DetailProps } from '../view-props.js';

export const Node = ({ id }: DetailProps) => <h1>{id}</h1>;
