"""Writes the typed part of the Java client: a class for each service, record and kind of error."""

from __future__ import annotations

import html
import re
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

import quorate
from quorate.ops.generators import grpc_rules as rules
from quorate.ops.generators.specification import Dependencies, format_comment
from quorate.primitives.handles.marks import ALONE, READ, WRITE, get_request_kind
from quorate.router.languages.schema import (
    API_VERSION_MIN,
    SCHEMA_FILE,
    Field,
    Message,
    Method,
    Schema,
    Service,
    to_pascal_case,
)

FOLDER: Final = SCHEMA_FILE.parent / "java" / "src" / "generated" / "quorate"
HEAD: Final = "// Do not edit: `make generated` writes this file from the Python handles.\npackage quorate;\n"
IMPORTS: Final = (
    "com.fasterxml.jackson.core.type.TypeReference",
    "java.time.Duration",
    "java.util.Collection",
    "java.util.List",
    "java.util.Map",
    "java.util.Optional",
    "java.util.concurrent.CompletableFuture",
    "java.util.concurrent.CompletionStage",
    "java.util.function.Consumer",
    "java.util.function.Function",
    "java.util.function.UnaryOperator",
)
SCALARS: Final = {
    "bool": ("Boolean", "Codec.BOOL"),
    "int": ("Long", "Codec.INT"),
    "str": ("String", "Codec.STR"),
    "bytes": ("byte[]", "Codec.BYTES"),
    "seconds": ("Duration", "Codec.SECONDS"),
    "key": ("K", "k"),
    "value": ("V", "v"),
    "position": ("String", "Codec.STR"),
    "held": ("Held", "Codec.HELD"),
}
"""Maps each scalar type of the API to its Java type and its codec."""
UNBOXED: Final = {"Boolean": "boolean", "Long": "long", "Void": "void"}
RESERVED: Final = {"new": "updated", "wait": "await", "default": "fallback"}
NEIGHBOUR_READS: Final = frozenset({"ceiling", "floor", "higher", "lower"})
"""Read methods that return a neighbouring key, which may differ from the key in the request."""
_TIMED_OUT_DOC: Final = "The time limit is over. The error says whether the call may have taken effect."
_COMPUTE_TEMPLATE: Final = """\
/**
 * Stores the function's result, and returns it. The function gets the present value, or null if there is
 * none. If another client writes meanwhile, it is called again. The options are those of {@code replace}.
 *
 * <p>The entry keeps the stored fields that the class lacks, and its lifetime unless an option names another.
 * Throws InvalidArgumentException if such a field is in a list or set that has changed and is not empty.
 */
public V compute(%sUnaryOperator<V> function, Option... options) {
    long deadline = Clock.deadline(new Options("compute", options).take("timeout", Codec.SECONDS));
    var raw = new %s;
    while (true) {
        var old = raw.entry(%sOptions.until(deadline, Option.read(ReadLevel.LINEARIZABLE))).orElse(null);
        V value = function.apply(old == null ? null : v.decode(old.value()));
        byte[] data = (byte[]) v.write().apply(value);
        if (old != null) data = UnknownFields.keep(v, old.value(), data);
        var rest = Options.until(deadline, options);
        if (%s) {
            return value;
        }
    }
}
"""
_MAP_WRITE: Final = (
    "old == null ? raw.putIfAbsent(key, data, rest) : raw.replace(key, data, old.revision(), rest)"
)
HANDWRITTEN_METHODS: Final = {
    **{
        name: _COMPUTE_TEMPLATE
        % ("K key, ", f"Distributed{name}<>(target, k, Codec.BYTES)", "key, ", _MAP_WRITE)
        for name in ("Map", "SortedMap")
    },
    "Value": _COMPUTE_TEMPLATE
    % (
        "",
        "DistributedValue<>(target, Codec.BYTES)",
        "",
        "raw.replace(data, old == null ? 0 : old.revision(), rest)",
    ),
    "WorkQueue": """\
/**
 * Passes each task to the worker, until an interrupt or an error ends that with an exception. It outlasts
 * lost sessions. A task is completed when the worker returns. If the worker throws, that is logged, and the
 * task is tried again after {@code retryIn}; an {@code Error} also ends this call. The pause doubles with
 * each failure, up to a minute, and is cut by a random share of up to a quarter. A {@code retryIn} of a
 * minute or more is exact. The worker may also end the task itself: to store a result, to choose the pause,
 * or to retry later without using an attempt.
 *
 * <p>The options are {@link Option#concurrency} and those of {@code takeMany}. With {@code concurrency}, up
 * to that many tasks run at once, each in a virtual thread that is interrupted if its task is lost or
 * removed. One request takes tasks for all free slots, and one completes all that have finished meanwhile.
 * An interrupt of the calling thread interrupts all workers. The call always waits for them before it ends.
 *
 * <p>Without {@code concurrency}, the calling thread runs one task after another. Do not interrupt it from a
 * task's {@code onLost}: one late task would end this call. Check {@code isValid} instead.
 *
 * <p>The task of an interrupted worker returns to its queue, and uses no attempt. So a worker that
 * catches {@code InterruptedException} must restore the flag, or throw an exception with that cause.
 */
public void work(Duration retryIn, Consumer<Task<V>> worker, Option... options) {
    work(retryIn, worker, new CompletableFuture<>(), options);
}

/**
 * Like the other {@code work}, but returns once {@code stop} has ended in any way. The workers first finish
 * the tasks that they have.
 */
public void work(Duration retryIn, Consumer<Task<V>> worker, CompletionStage<?> stop, Option... options) {
    new Working<>(this, retryIn, worker, options).runUntil(stop);
}

/** Like the other {@code result}, for a result whose class is not that of the tasks. */
public <R> R result(long id, Class<R> type, Option... options) {
    return new DistributedWorkQueue<R>(target, target.link().values.codec(type, false)).result(id, options);
}
""",
    "Task": """\
int valueHash() { return java.util.Arrays.hashCode(fields.one(Wire.TASK_VALUE, Codec.BYTES)); }
""",
    "Membership": """\
/**
 * Receives one message after another, and acknowledges each with the handler's reply, until an interrupt, an
 * error or the membership's end stops that with an exception. If a message does not fit the type, or a reply
 * cannot be sent, that is logged, and the message is acknowledged without a reply.
 *
 * <p>Any exception of the handler ends this call. Serve again or release the membership, or senders time out.
 */
public void serve(Function<V, V> handler) {
    java.util.function.BiConsumer<Message<?>, QuorateException> skip = (message, error) -> {
        Link.LOG.log(System.Logger.Level.WARNING, "message " + message.number() + " gets no reply", error);
        acknowledge(message.number());
    };
    while (true) {
        Message<V> message;
        try {
            message = receive();
        } catch (UnreadableException error) {
            if (!(error.partial() instanceof Message<?> unread)) throw error;
            skip.accept(unread, error);
            continue;
        }
        V reply = handler.apply(message.value());
        try {
            acknowledge(message.number(), Option.reply(reply));
        } catch (QuorateException error) {
            if (error.retry() != Retry.NEVER || !isValid()) throw error;
            skip.accept(message, error);
        }
    }
}
""",
}
"""Handwritten Java methods, by service. Most take a function as an argument, which gRPC cannot transmit."""


def files(schema: Schema) -> dict[Path, str]:
    sources = {}
    for name, text in _Writer(schema).classes():
        imports = "".join(
            f"import {class_path};\n"
            for class_path in IMPORTS
            if re.search(rf"\b{class_path.split('.')[-1]}\b", text)
        )
        sources[FOLDER / f"{name}.java"] = _join((HEAD, imports, text), "\n")
    return sources


def _join(parts: Iterable[str], separator: str = ", ") -> str:
    return separator.join(filter(None, parts))


def _java_name(name: str) -> str:
    return RESERVED.get(name) or name[0] + to_pascal_case(name)[1:]


def _find_request_kind(service: Service, method: Method) -> str:
    """Returns the request kind, such as read or write, that is declared on the matching Python method. Some
    service names have the parent service's name as a prefix. This function strips that prefix to find the
    Python class."""
    kind = getattr(quorate, service.name, None) or getattr(
        quorate, service.name.removeprefix(service.parent), None
    )
    return get_request_kind(getattr(kind, method.name, None))


def _exception_name(kind: str) -> str:
    return f"{kind.removesuffix('Error') or 'Quorate'}Exception"


def _type_parameter_list(variables: str) -> str:
    return f"<{_join(variables)}>" if variables else ""


def _codec_parameters(variables: str) -> list[str]:
    return [f"Codec<{one}> {one.lower()}" for one in variables]


def _format_block(head: str, *members: str) -> str:
    body = _join((one and one.rstrip("\n") + "\n" for one in members), "\n")
    return f"{head} {{\n{textwrap.indent(body, '    ')}}}\n"


class _Writer:
    def __init__(self, schema: Schema) -> None:
        self.schema: Final = schema
        self.messages: Final = schema.messages
        self.services: Final = {one.name: one for one in schema.services if one.target}
        self.dependencies: Final = Dependencies(schema)
        self.errors: Final = schema.errors | {"TimedOut": "Cancelled"}
        self.error_docs: Final = schema.error_docs | {"TimedOut": _TIMED_OUT_DOC}
        self.options: Final[dict[str, set[str]]] = {}
        """Maps each option's name to the Java types that it has in the methods generated so far."""

    def classes(self) -> Iterator[tuple[str, str]]:
        """Yields the name and source text of each Java class."""
        for name, service in self.services.items():
            yield self.class_name(name), self.service_class(service)
        for name, message in self.messages.items():
            if message.role in ("record", "union", "event"):
                yield name, self.record(message)
        for kind, parent in self.errors.items():
            name = _exception_name(kind)
            yield (
                name,
                self.javadoc(self.error_docs[kind])
                + _format_block(
                    f"public class {name} extends {_exception_name(parent)}",
                    "private static final long serialVersionUID = 1;",
                    "/** Makes one, as for a test. */\n"
                    + _format_block(
                        f"public {name}(String message, Retry retry)", f'this("{kind}", message, retry);'
                    ),
                    _format_block(
                        f"{name}(String kind, String message, Retry retry)", "super(kind, message, retry);"
                    ),
                ),
            )
        yield "Wire", self.wire_class()
        yield "Option", self.option_class()

    # --- Names and types ------------------------------------------------------------------------------

    def class_name(self, name: str) -> str:
        if name in self.services and self.services[name].parent == "Client":
            return f"Distributed{name}"
        return "Primitives" if name == "Client" else name

    def type_variables(self, name: str) -> str:
        used = self.dependencies.of(name)
        return "K" * ("key" in used) + "V" * ("value" in used)

    def type(self, name: str) -> str:
        if name in SCALARS:
            return SCALARS[name][0]
        if name in self.messages and self.messages[name].role == "pair":
            return f"Map.Entry<{_join(self.type(one.type) for one in self.messages[name].fields)}>"
        return self.class_name(name) + _type_parameter_list(self.type_variables(name))

    def field_type(self, field: Field, *, is_argument: bool = False) -> str:
        item_type = self.type(field.type)
        return {
            "one": UNBOXED.get(item_type, item_type),
            "optional": item_type,
            "dict": item_type.replace("Map.Entry", "Map", 1),
            "list": f"Collection<? extends {item_type}>" if is_argument else f"List<{item_type}>",
        }[field.label]

    def codec(self, name: str) -> str:
        return (
            SCALARS[name][1]
            if name in SCALARS
            else f"Wire.of{name}({_join(self.type_variables(name).lower())})"
        )

    def read(self, field: Field) -> str:
        """Returns the Java expression that decodes ``field`` from a message."""
        return f"in.{field.label}({field.number}, {self.codec(field.type)})"

    def javadoc(self, text: str, tags: Iterable[str] = ()) -> str:
        def format_code(match: re.Match[str]) -> str:
            word = re.sub(r"\b[a-z][a-z_]*\b", lambda identifier: _java_name(identifier[0]), match[1])
            return f"<code>{self.class_name(word)}</code>"

        def to_html(part: str) -> str:
            part = html.escape(part, quote=False).replace("*/", "*&#47;").replace("@", "&#64;")
            part = (
                re.sub(r"`+([^`]+)`+", format_code, part)
                .replace("\\", "&#92;")
                .replace("Fails with", "Throws")
            )
            part = re.sub(r"\binfinity\b|\bInfinite\b", "<code>Quorate.FOREVER</code>", part)
            return re.sub(
                r"(?<=[\w,][ >])[A-Z]\w+",
                lambda name_match: (
                    _exception_name(name_match[0]) if name_match[0] in self.errors else name_match[0]
                ),
                part,
            )

        body = _join((to_html(part.strip()) for part in text.split("\n\n")), "\n\n<p>")
        lines = format_comment(_join((body, *(f"@{to_html(tag)}" for tag in tags)), "\n\n"), " * ", 102)
        return f"/**\n{lines} */\n" if lines else ""

    def signature(self, fields: list[Field], doc: str, *more: str) -> tuple[str, list[str]]:
        """Returns a method's Javadoc, and its required parameters."""
        required = [one for one in fields if one.label != "optional"]
        optional = [one for one in fields if one.label == "optional"]
        self.add_options(optional)
        names = _join((*(f"`{one.name}` ({self.type(one.type)})" for one in optional), *more)) or "none"
        tags = [
            *(f"param {_java_name(one.name)} {one.doc}" for one in required if one.doc),
            f"param options {names}",
        ]
        parameters = [f"{self.field_type(one, is_argument=True)} {_java_name(one.name)}" for one in required]
        return self.javadoc(doc, tags), parameters

    def add_options(self, optional: list[Field]) -> None:
        """Records the optional fields that need a factory method in the Java class ``Option``."""
        for field in optional:
            kind = "Object" if self.type_variables(field.type) else self.type(field.type)
            self.options.setdefault(_java_name(field.name), set()).add(UNBOXED.get(kind, kind))

    def argument_call(self, field: Field, splits: str = "", *, is_inherited: bool = False) -> str:
        codec = "Codec.NOTE" if field.name in rules.INFORMATIONAL_FIELDS else self.codec(field.type)
        if field.name == "result":  # A task's result need not have the class of its value.
            codec = "target.link().values.any"
        name, start = _java_name(field.name), f"{field.number}, {codec}"
        if field.since:
            return f'.optionSince({field.since}, {start}, "{name}")'
        if field.label == "optional" or is_inherited:
            return f'.option({start}, "{name}")'
        if field.label == "one":
            return f'.put({start}, {name}, "{name}")'
        ends = f".ends({name})" * (field.type == "held")
        members = name + ".entrySet()" * (field.label == "dict")
        return f"{ends}.{'split' if field.name == splits else 'putAll'}({start}, {members})"

    # --- Services -------------------------------------------------------------------------------------

    def service_class(self, service: Service) -> str:
        name, variables = self.class_name(service.name), self.type_variables(service.name)
        head = f"public {'final ' * (service.name != 'Client')}class {self.type(service.name)}"
        state = [f"private final {one};" for one in _codec_parameters(variables)]
        setup = [f"this.{one} = {one};" for one in variables.lower()]
        members = [
            text
            for child in self.services.values()
            if child.parent == service.name
            for text in self.openers(child)
        ]
        if service.target == "HeldTarget":
            held, until, ticket, *own_fields = self.messages[service.name].fields
            head, first_parameter = f"{head} extends Held", "Fields in"
            state.append("private final Fields fields;")
            lease = _join(map(self.read, (held, until, ticket)))
            setup = [f"super(in.session, {lease});", "fields = in;", *setup]
            # These getters decode lazily, so that a task with a bad value still reaches its worker.
            members += [
                self.javadoc(field.doc)
                + _format_block(
                    f"public {self.field_type(field)} {_java_name(field.name)}()",
                    f"return fields.decode(in -> {self.read(field)});",
                )
                for field in own_fields
            ]
        else:
            first_parameter = "Request.Target target"
            state.append(f"final {first_parameter};")
            setup.append("this.target = target;")
        forms = [
            self.method_variants(service, method)
            for method in service.methods
            if method.request != "ClientServiceTransactRequest"
        ]
        members += [*(one[0] for one in forms), HANDWRITTEN_METHODS.get(service.name, "")]
        for form_index, view, getter, doc in (
            (1, "Async", "async", "The same calls, with futures for their results."),
            (2, "Steps", "step", "The same calls, as steps of a transaction. It refuses those that wait."),
        ):
            members += [
                self.javadoc(doc) + _format_block(f"public {view} {getter}()", f"return new {view}();"),
                self.javadoc(doc)
                + _format_block(
                    f"public final class {view}",
                    f"private {view}() {{}}",
                    *(one[form_index] for one in forms),
                ),
            ]
        constructor = _format_block(
            f"{name}({_join((first_parameter, *_codec_parameters(variables)))})", "\n".join(setup)
        )
        doc = "Opens primitives by name, without I/O." if service.name == "Client" else service.doc
        return self.javadoc(doc) + _format_block(head, "\n".join(state), constructor, *members)

    def openers(self, service: Service) -> Iterator[str]:
        inherited = {one.name for one in self.messages[self.services[service.parent].target].fields}
        fields = self.messages[service.target].fields[1:]
        doc, parameters = self.signature([one for one in fields if one.name not in inherited], service.doc)
        name, variables = _java_name(service.opener), self.type_variables(service.name)
        new_variables = "".join(one for one in variables if one not in self.type_variables(service.parent))
        chain = "".join(
            f"\n    {self.argument_call(field, is_inherited=field.name in inherited)}" for field in fields
        )
        by_bytes = str(service.name in rules.COMPARED_BY_BYTES).lower()
        for token, getter in (("Class", ""), ("TypeReference", ".getType()"))[: 1 + ("V" in new_variables)]:
            tokens = {
                "K": ("Class<K> keyType", "keyType, true"),
                "V": (f"{token}<V> valueType", f"valueType{getter}, {by_bytes}"),
            }
            parameter_list = _join(
                (*parameters, *(tokens[one][0] for one in new_variables), "Option... options")
            )
            yield doc + _format_block(
                _join(
                    (
                        "public",
                        _type_parameter_list(new_variables),
                        self.type(service.name),
                        f"{name}({parameter_list})",
                    ),
                    " ",
                ),
                "".join(
                    f"{_codec_parameters(variable)[0]} = target.link().values.codec({tokens[variable][1]});\n"
                    for variable in new_variables
                )
                + f'var opened = new Request(target, "{name}", null, options){chain};\n'
                + f"return new {self.type(service.name)}({_join(('opened.target()', *variables.lower()))});",
            )

    def request(self, service: Service, method: Method, result: str) -> str:
        """Returns the Java expression that builds the request for a method."""
        fields = self.messages[method.request].fields[1:]
        is_read = rules.is_read(self.schema, service, method) or method.name == rules.PROBE_METHOD
        plain_mode = "READ" if is_read or method.name in rules.READ_ONLY_METHODS else "WRITE"
        mode = {"taking": "TAKE", "pulling": "PULL", "plain": plain_mode}.get(method.kind, "READ")
        chain = [f'new Request(target, "{service.path(method)}", Request.Mode.{mode}, options)']
        chain += [self.argument_call(one, method.splits) for one in fields]
        turn = READ if is_read else _find_request_kind(service, method)
        if method.name == "compare_and_set":
            # If the value has several possible encodings, the Java method `compares` overrides this kind.
            turn = WRITE
        if service.opener and method.kind in ("plain", "taking") and turn != ALONE:
            chain.append(f".turn(Order.Turn.{turn.upper()})")
        if method.name in rules.WAITING_METHODS:
            chain.append(".waiting()")
        if f"{service.name}.{method.name}" in rules.REPEATABLE_WAITS:
            chain.append(".harmless()")
        if method.name in NEIGHBOUR_READS:
            chain.append(".ofAllKeys()")
        if grant := rules.find_grant(self.schema, method):
            chain.append(f".grants({self.number(grant.name, 'ticket')})")
        if rules.is_resent(self.schema, service, method):
            ending = "ALWAYS_TRUE" if method.name in rules.RELEASING_METHODS else "UNKNOWN_IF_FALSE"
            chain.append(
                f".repeats(Request.Repeat.{ending if method.name in rules.GRANT_ENDING_METHODS else 'PLAIN'})"
            )
        if comparison := rules.find_comparison(self.schema, service, method):
            level = next(one for one in self.messages[comparison.reader.request].fields if one.name == "read")
            lists = str(comparison.reader.kind == "listing").lower()
            reader = f'new Comparison.Reader("{service.path(comparison.reader)}", {level.number}, {lists})'
            chain.append(
                f".compares(v, {comparison.within}, {comparison.key}, {comparison.value}, "
                f"{comparison.updated}, {comparison.revision},\n        {reader})"
            )
        if service.target == "HeldTarget":
            chain += [
                f".ends(List.of({service.name}.this))" * (method.name in rules.GRANT_ENDING_METHODS),
                ".limits(limit)" * (method.name == "extend"),
                ".receives()" * (method.name == "receive"),
                ".falseIfLost()" * (result == "Boolean"),
            ]
        return _join(chain, "\n    ")

    def number(self, message: str, field: str) -> int:
        return next(one.number for one in self.messages[message].fields if one.name == field)

    def result(self, method: Method) -> tuple[str, str]:
        """Returns the Java type of a method's result, and the expression that decodes it."""
        field = next(iter(self.messages[method.response].fields), None)
        if field is None:
            return "Void", "null"
        if field.label == "optional" and method.kind != "watching":
            return f"Optional<{self.type(field.type)}>", f"Optional.ofNullable({self.read(field)})"
        if field.label == "one":
            return self.type(field.type), f"in.sum({field.number})" if method.splits else self.read(field)
        return self.field_type(field), self.read(field)

    def method_variants(self, service: Service, method: Method) -> tuple[str, str, str]:
        """Returns the source of three Java variants of a method: a blocking call, a call that returns a
        future, and a transaction step. Watches and listings have only the blocking variant, so the other two
        strings are empty."""
        fields = self.messages[method.request].fields[1:]
        doc, parameters = self.signature(fields, method.doc, "`timeout`")
        parameters.append("Option... options")
        result, read = self.result(method)
        request = self.request(service, method, result)

        def format_variant(returns: str, body: str) -> str:
            head = f"public {returns} {_java_name(method.name)}({_join(parameters)})"
            return doc + _format_block(head, f"{'return ' * (returns != 'void')}{body};")

        if method.kind == "watching":
            request_numbers = {one.name: one.number for one in fields}
            position_number = next(
                field.number for field in self.messages[method.response].fields if field.name == "position"
            )
            starts = (
                request_numbers[name]
                for name in ("position", "initial", "revision")
                if name in request_numbers
            )
            numbers = _join(map(str, (position_number, request_numbers["position"], *starts)))
            return (
                format_variant(f"Watch<{result}>", f"new Watch<>({request},\n    in -> {read}, {numbers})"),
                "",
                "",
            )
        if method.kind in ("listing", "pulling"):
            kind, extra_arguments = "Observing" if method.name == "observe" else "Cursor", ""
            if method.name in ("tail", "consume"):
                kind, extra_arguments = "Following", f", {self.number(method.request, 'from')}"
            return (
                format_variant(
                    f"Cursor<{result}>", f"new {kind}<>({request},\n    in -> {read}{extra_arguments})"
                ),
                "",
                "",
            )
        step = f"step().{_java_name(method.name)}({_join(one.split()[-1] for one in parameters)})"
        step += ".bounded()" * (method.name in ("release", "resign"))
        return (
            format_variant(UNBOXED.get(result, result), f"{step}.call()"),
            format_variant(f"CompletableFuture<{result}>", f"{step}.start()"),
            format_variant(f"Step<{result}>", f"{request}\n    .step(in -> {read})"),
        )

    # --- Messages -------------------------------------------------------------------------------------

    def record(self, message: Message) -> str:
        """Returns the source of the Java record for a message."""
        fields, record_type = message.fields, self.type(message.name)
        components = ",".join(f"\n    {self.field_type(one)} {_java_name(one.name)}" for one in fields)
        tags = [
            f"param {_java_name(field.name)} {field.doc}{' Null if absent.' * (field.label == 'optional')}"
            for field in fields
            if field.doc or field.label == "optional"
        ]
        factories = self.factories(message) if message.name in self.dependencies.sent else ()
        doc = self.javadoc(message.doc or f"The message `{message.name}`.", tags)
        return doc + _format_block(f"public record {record_type}({components}\n)", *factories)

    def factories(self, message: Message) -> Iterator[str]:
        fields, record_type = message.fields, self.type(message.name)
        static = _join(
            ("public static", _type_parameter_list(self.type_variables(message.name)), record_type), " "
        )
        if message.role == "union":
            for field in fields:
                value = "true" if field.type == "bool" else _java_name(field.name)
                construction = (
                    f"new {record_type}({_join(value if one is field else 'null' for one in fields)});"
                )
                yield self.javadoc(field.doc or f"One that is a `{field.name}`.") + (
                    f"public static final {record_type} {field.name.upper()} = {construction}"
                    if field.type == "bool"
                    else _format_block(
                        f"{static} {value}({self.type(field.type)} {value})", f"return {construction}"
                    )
                )
        elif any(one.label == "optional" for one in fields):
            doc, parameters = self.signature(fields, "Makes one. The options give its other components.")
            values = _join(
                (
                    f'given.take("{_java_name(component.name)}", '
                    f"{'null' if self.type_variables(component.type) else self.codec(component.type)})"
                    if component.label == "optional"
                    else _java_name(component.name)
                    for component in fields
                ),
                ",\n    ",
            )
            yield doc + _format_block(
                f"{static} of({_join((*parameters, 'Option... options'))})",
                f'var given = new Options("{message.name}", options);\n'
                f"return given.allTaken(new {record_type}(\n    {values}));",
            )

    def message_codec(self, message: Message) -> str:
        message_type, variables = self.type(message.name), self.type_variables(message.name)
        is_pair = message.role == "pair"
        write, read = "null", f"new {message_type}({_join(('in', *variables.lower()))})"
        if message.role != "held":
            write = "(out, it) -> out"
            for field in message.fields:
                put = {"one": "put", "optional": "putPresent"}.get(field.label, "putAll")
                get = (
                    f"{_java_name('get_' * is_pair + field.name)}(){'.entrySet()' * (field.label == 'dict')}"
                )
                write += f"\n        .{put}({field.number}, {self.codec(field.type)}, it.{get})"
            parts = ",".join(f"\n        {self.read(one)}" for one in message.fields)
            read = f"Codec.pair({parts})" if is_pair else f"new {message_type}({parts})"
        head = f"Codec<{message_type}> of{message.name}({_join(_codec_parameters(variables))})"
        body = f"return Codec.message(\n    {write},\n    in -> {read});"
        return _format_block(_join(("static", _type_parameter_list(variables), head), " "), body)

    def wire_class(self) -> str:
        target, steps, *options = self.messages["ClientServiceTransactRequest"].fields
        self.add_options(options)
        numbers = {
            "TARGET": target,
            "STEPS": steps,
            "RESULT": self.messages["ClientServiceTransactResponse"].fields[0],
            "CONSUME_FROM": self.messages["LogServiceConsumeRequest"].fields[2],
        }
        for prefix, name, field_names in (
            ("TASK", "Task", ("value",)),
            ("GRANT", "Grant", ("held", "until")),
            ("ENTRY", "LogEntry", ("index", "revision")),
            ("INFO", "LogInfo", ("first", "next")),
            ("INFO", "LogServiceInfoRequest", ("read",)),
            ("DISTANCE", "LogServiceDistanceRequest", ("start", "end")),
        ):
            fields = self.messages[name].fields
            numbers |= {f"{prefix}_{one.name}".upper(): one for one in fields if one.name in field_names}
        log = self.services["Log"]
        paths = {one.name.upper(): log.path(one) for one in log.methods}
        for name, message in self.messages.items():
            if message.role == "session" or name == "HeldTarget":
                prefix = re.sub(r"\B(?=[A-Z])", "_", name.removeprefix("SessionService"))
                numbers |= {f"{prefix}_{one.name}".upper(): one for one in message.fields}
        cases = "".join(
            f'    case "{error_kind}" -> new {_exception_name(error_kind)}(message, retry);\n'
            for error_kind in self.errors
        )
        cases += "    default -> new QuorateException(kind, message, retry);\n"
        roles = ("record", "union", "event", "pair", "held")
        return self.javadoc(
            "The numbers of the session's fields, and the codecs of other messages."
        ) + _format_block(
            "final class Wire",
            "".join(f"static final int {key} = {one.number};\n" for key, one in numbers.items()),
            f"static final int API_VERSION_MIN = {API_VERSION_MIN};",
            *(f'static final String LOG_{key} = "{paths[key]}";' for key in ("INFO", "POSITION", "DISTANCE")),
            _format_block(
                "static QuorateException error(String kind, String message, Retry retry)",
                f"return switch (kind) {{\n{cases}}};",
            ),
            _format_block(
                "static void putTransactOptions(Request request)",
                f"request{''.join(map(self.argument_call, options))};",
            ),
            *(self.message_codec(one) for one in self.messages.values() if one.role in roles),
        )

    def option_class(self) -> str:
        def factory(name: str, kind: str, doc: str) -> str:
            head = f"public static Option {name}({kind} {name})"
            return self.javadoc(doc) + _format_block(head, f'return new Option("{name}", {name});')

        doc = "An optional argument. Each method lists its own, and throws InvalidArgument for any other."
        return self.javadoc(doc) + _format_block(
            "public final class Option",
            "final String name;\nfinal Object value;",
            _format_block(
                "private Option(String name, Object value)", "this.name = name;\nthis.value = value;"
            ),
            factory("timeout", "Duration", "Gives the call up after this time, with TimedOut."),
            factory("concurrency", "long", "The most tasks that a work queue's `work` runs at once."),
            *(
                factory(name, kind, f"The argument `{name}`, which each method that has it describes.")
                for name, kinds in sorted(self.options.items())
                for kind in (["Object"] if "Object" in kinds else sorted(kinds))
            ),
        )
