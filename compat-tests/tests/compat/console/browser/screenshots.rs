//! The screenshots of the README and the manual.

use std::time::Duration;

use admin::diagnosis::Cause;
use admin::messages::{Order, Search};
use admin::producer::NewMessage;
use admin::{Admin, Settings};
use compat_tests::harness::binaries;
use serde_json::json;

use super::Window;
use super::cluster::dead_letter;
use super::diagnoses::problem;
use crate::console::{Console, block_on};
use crate::lag_causes::{CASES, Fixture};

#[test]
#[ignore = "overwrites docs/images/, and takes minutes"]
fn update_the_images_of_the_manual() {
    let fixture = Fixture::start();
    let console = Console::start(&fixture.namesrv(), "");
    let window = Window::open(&console.url);
    let save = |name: &str, height: u32| {
        window.resize(1280, height);
        let file = binaries::workspace().join(format!("docs/images/{name}.png"));
        std::fs::write(file, window.screenshot()).unwrap();
    };
    window.resize(1280, 900);
    // The first page starts the history of the charts.
    window.visit("/");
    let admin = Admin::new(Settings::new(&fixture.namesrv()));
    for number in 0..90 {
        block_on(admin.send(TOPIC, &order_event(number))).unwrap();
        std::thread::sleep(Duration::from_secs(1));
    }
    let events = block_on(admin.search(&Search::new(TOPIC, Order::OldestFirst), None)).unwrap().messages;
    for event in events.iter().step_by(4) {
        dead_letter(&admin, "checkout", event);
        std::thread::sleep(Duration::from_secs(1));
    }

    window.visit("/");
    for (group, cause) in CASES {
        window.text(&problem(group, *cause));
    }
    save("overview", 1130);
    window.follow(&problem("billing", Cause::StuckQueue));
    save("group", 925);
    window.visit("/messages");
    window.submit("/messages", &[("topic", TOPIC), ("filter", "total > 40.0"), ("body", "paid"), ("from", "now-15m")]);
    window.assert_text("tbody", "paid");
    save("messages", 720);
    window.prefer_color_scheme("dark");
    window.visit("/dead-letters?group=checkout");
    window.click("(//input[@name='id'])[2]");
    window.click("(//input[@name='id'])[3]");
    save("dead-letters-dark", 720);
}

fn order_event(number: usize) -> NewMessage {
    let (order, total) = (format!("ORD-{}", 48_210 + number / 3), (1299 + number / 3 * 7919 % 21_000) as f64 / 100.0);
    let status = ["created", "paid", "shipped"][number % 3];
    let body =
        json!({"order": order, "status": status, "total": total, "currency": "EUR", "items": 1 + number / 3 % 4});
    let mut message = NewMessage::new(body.to_string());
    (message.tag, message.keys) = (Some(status.to_owned()), Some(order));
    message.properties.insert("total".to_owned(), total.to_string());
    message
}

const TOPIC: &str = "order-events";
