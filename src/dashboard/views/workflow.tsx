import type { DetailProps } from '../view-props.js';

export const Workflow = ({ id }: DetailProps) => <h1>{id}</h1>;
