//! Tests the meta commands.

use crate::support::Setup;

#[test]
fn reads_return_their_flags_in_order() {
    Setup::open().check_rows(&[
        ("mg k|", "MC.GET k wn => +s1|", "HD|"),
        ("mg k v|", "MC.GET k w => $1|v|", "VA 1|v|"),
        ("mg k s Oc t k f c v|", "MC.GET k stcw => *2|+t9f5c7|$1|v|", "VA 1 s1 Oc t9 kk f5 c7|v|"),
        ("mg k t h l u|", "MC.GET k thhuwn => +h1l4b64s1|", "HD t-1 h1 l4|"),
        ("mg k v c k Oa|", "MC.GET k cw => $-1|", "EN kk Oa|"),
        ("mg YSBi b k|", "MC.GET a b wn => +s1|", "HD kYSBi b|"),
        ("mg k v C7|mn|", "MC.GET k wc => *2|+c7|$1|v|", "HD|MN|"),
        ("mg k v C6|", "MC.GET k wc => *2|+c7|$1|v|", "VA 1|v|"),
        ("mg k t T9|", "MC.TOUCH k tT9wn => +t3s1|", "HD t3|"),
        ("mg k v c N30|", "MC.TOUCH k cN30w => *2|+Wt30c7|$0||", "VA 0 c7 W||"),
        ("mg k R30|", "MC.TOUCH k R30wn => +XZs1|", "HD Z X|"),
        (
            "me k|",
            "MC.GET k cthnu => +h1l4b64c7s1|",
            "ME k exp=-1 la=4 cas=7 fetch=yes cls=1 size=64|",
        ),
        ("me k|", "MC.GET k cthnu => $-1|", "EN|"),
    ]);
}

#[test]
fn writes_report_their_outcome() {
    Setup::open().check_rows(&[
        ("ms k 1 c|v|", "MC.STORE k v c => +c1024000003072|", "HD c7|"),
        ("ms k 1 T9 F5 c|v|", "MC.STORE k v T9F5c => +c7|", "HD c7|"),
        ("ms k 1 ME k|v|", "MC.STORE k v Eo => +S|", "NS kk|"),
        ("ms k 1 MA N9 s|v|", "MC.STORE k v N9sAL16o => +s4|", "HD s4|"),
        ("ms k 1 C7 I|v|", "MC.STORE k v IC7o => +E|", "EX|"),
        ("md k T9 Oa|", "DEL k => :0|", "NF Oa|"),
        ("md k C7|", "MC.STORE k  C7K => +E|", "EX|"),
        ("md k I T9|md k x|", "MC.STORE k  IT9K => +OK|; MC.STORE k  xK => +OK|", "HD|HD|"),
        ("ma k|", "MC.COUNT k => +n1|", "HD|"),
        ("ma k MD D2 N0 J10 v t|", "MC.COUNT k D2N0J10td => +n10|", "VA 2 t-1|10|"),
    ]);
}

#[test]
fn quiet_requests_get_only_what_is_unexpected() {
    Setup::open().check_rows(&[
        ("mg a v q|mg b v q|mn|", "MC.GET a wm => $-1|; MC.GET b wm => $1|v|", "VA 1|v|MN|"),
        ("ms k 1 q|v|md k q|", "MC.STORE k v => +OK|; DEL k => :1|", ""),
        ("ms k 1 q MR|v|", "MC.STORE k v Xo => +S|", "NS|"),
        ("ms k 1 q|v|", "MC.STORE k v => -OOM|", "SERVER_ERROR out of memory storing object|"),
        ("ms k 1 q Oa|vxxmn|", "MC.STORE k v Q => +S|", "CLIENT_ERROR bad data chunk|MN|"),
    ]);
}

#[test]
fn a_refusal_leaves_nothing_behind_for_the_next_request() {
    for (request, refusal) in [
        ("mg|", "bad command line format"),
        ("mg k \u{e9}|", "bad command line format"),
        ("mg k c c|", "duplicate flag"),
        ("mg k c Y|", "invalid flag"),
        ("mg k E1|", "the flag E is not supported"),
        ("mg ! k b|", "error decoding key"),
        ("ms k 4 Tx|quit|", "bad token in command line format"),
        ("ms k 4 k MY|quit|", "invalid mode for ms M token"),
        ("ma k Oa MY|", "invalid mode for ma M token"),
        ("ma k Dx|", "invalid or duplicate flag"),
    ] {
        let output = format!("CLIENT_ERROR {refusal}|HD Ob|");
        Setup::open().check_rows(&[(
            &format!("{request}mg k Ob|"),
            "MC.GET k wn => +s1|",
            &output,
        )]);
    }
}
